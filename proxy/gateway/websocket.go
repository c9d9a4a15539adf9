package gateway

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/gorilla/websocket"
)

// upgrader takes any origin, as CORS does: nothing that a browser sends by itself says who
// asks.
var upgrader = websocket.Upgrader{CheckOrigin: func(*http.Request) bool { return true }}

// serveWebSocket serves a call whose requests and answers are messages of a WebSocket. Of a
// call that has one request the first message is it.
func (g *Gateway) serveWebSocket(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	// What comes is written to a body, which nobody reads when the call has ended.
	body, messages := io.Pipe()
	call, err := http.NewRequestWithContext(ctx, http.MethodPost, r.URL.String(), body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	call.RemoteAddr, call.Host, call.TLS = r.RemoteAddr, r.Host, r.TLS
	accepted := http.Header{}
	if protocol := r.Header.Get("Sec-Websocket-Protocol"); protocol != "" {
		// Browsers can send a token in no other way (etcd/G5).
		authorization := ""
		if _, token, ok := strings.Cut(protocol, "Bearer,"); ok {
			authorization = "Bearer " + strings.TrimSpace(token)
		}
		call.Header.Set("Authorization", authorization)
		if strings.HasPrefix(protocol, "Bearer") {
			accepted.Set("Sec-Websocket-Protocol", "Bearer")
		}
	}
	conn, err := upgrader.Upgrade(w, r, accepted)
	if err != nil {
		return // it has answered
	}
	if r.URL.Path != txnPath { // That has its own limits.
		conn.SetReadLimit(jsonFactor*int64(g.cfg.MaxMessageBytes) - readAhead)
	}

	left := make(chan struct{})
	go func() {
		defer close(left)
		defer cancel()
		receive(conn, messages, !slices.Contains(bothWays, r.URL.Path))
	}()
	answer := &socketAnswer{conn: conn, header: http.Header{}, patience: g.cfg.Patience}
	whole := g.serve(answer, call)
	body.Close()
	if whole && answer.end() == nil {
		// The client closes in turn when it has read everything (RFC 6455, 7.1.1). Were the socket
		// closed before, anything that the client sends would reset it and cut the answer off.
		select {
		case <-left:
		case <-time.After(g.cfg.Patience):
		}
	}
	conn.Close()
	<-left
}

// readAhead is what the reader of a message may take of the next one, which then counts
// for both.
const readAhead = 64 << 10

// receive writes each message to the body of a call, as a line, until the client leaves.
func receive(conn *websocket.Conn, body *io.PipeWriter, one bool) {
	defer body.Close()
	for {
		_, message, err := conn.NextReader()
		if err != nil {
			return
		}
		if _, err = io.Copy(body, message); err == nil {
			_, err = body.Write([]byte{'\n'})
		}
		switch {
		case err != nil && !errors.Is(err, io.ErrClosedPipe):
			return
		case one:
			body.Close()
		}
	}
}

// socketAnswer sends each line of an answer as a message.
type socketAnswer struct {
	conn     *websocket.Conn
	header   http.Header
	patience time.Duration
	// message is the line under way, nil between two.
	message io.WriteCloser
}

// Header is never sent.
func (a *socketAnswer) Header() http.Header { return a.header }

// WriteHeader does nothing: an error has its code in the message.
func (a *socketAnswer) WriteHeader(int) {}

// SetWriteDeadline is for http.ResponseController.
func (a *socketAnswer) SetWriteDeadline(t time.Time) error { return a.conn.SetWriteDeadline(t) }

// Flush does nothing: a message is sent when it ends.
func (a *socketAnswer) Flush() {}

func (a *socketAnswer) Write(p []byte) (written int, err error) {
	for err == nil && written < len(p) {
		line, _, ends := bytes.Cut(p[written:], []byte{'\n'})
		if a.message == nil && len(line) > 0 {
			if a.message, err = a.conn.NextWriter(websocket.TextMessage); err != nil {
				return written, err
			}
		}
		if len(line) > 0 {
			_, err = a.message.Write(line)
		}
		written += len(line)
		if ends && err == nil {
			written++
			err = a.endMessage()
		}
	}
	return written, err
}

func (a *socketAnswer) endMessage() error {
	if a.message == nil {
		return nil
	}
	err := a.message.Close()
	a.message = nil
	return err
}

// end sends what is left of the answer, and says that it was all.
func (a *socketAnswer) end() error {
	if err := a.endMessage(); err != nil {
		return err
	}
	return a.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(websocket.CloseNormalClosure, ""), time.Now().Add(a.patience))
}
