package gateway

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// txnPath is that of the one request whose JSON can be any multiple of its size, if it has many small operations.
const txnPath = Prefix + "kv/txn"

// decodeTxn reads a transaction. If its JSON exceeds the body's limit, it is read one operation at a time. That limit
// then holds for each of them, and gRPC's for their sum.
func (m *marshaler) decodeTxn(body *requestBody, txn *pb.TxnRequest) error {
	head, err := io.ReadAll(io.LimitReader(body, body.limit))
	if err != nil {
		return err
	}
	if int64(len(head)) < body.limit {
		return m.JSONPb.NewDecoder(bytes.NewReader(head)).Decode(txn)
	}
	body.read = 0
	d := txnDecoder{codec: m, body: body, in: json.NewDecoder(io.MultiReader(bytes.NewReader(head), body))}
	_, err = d.txn(txn, protowire.DefaultRecursionLimit/2)
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF // The handlers take io.EOF for an empty request.
	}
	return err
}

type txnDecoder struct {
	codec *marshaler
	body  *requestBody
	in    *json.Decoder
	// size is at most that of the message so far.
	size int64
}

// itemBytes is the least size of an item in a list, beside its content.
const itemBytes = 2

// txn reads a transaction that may nest to some depth. found is false for null.
func (d *txnDecoder) txn(txn *pb.TxnRequest, depth int) (found bool, _ error) {
	if depth == 0 {
		return false, errors.New("transactions are nested too deeply")
	}
	return d.object(func(name string) error {
		switch name {
		case "compare":
			return d.list(func() error {
				compare := new(pb.Compare)
				txn.Compare = append(txn.Compare, compare)
				return d.whole("", compare, "")
			})
		case "success":
			return d.operations(&txn.Success, depth)
		case "failure":
			return d.operations(&txn.Failure, depth)
		}
		return d.in.Decode(new(json.RawMessage))
	})
}

func (d *txnDecoder) operations(list *[]*pb.RequestOp, depth int) error {
	return d.list(func() error {
		op := new(pb.RequestOp)
		*list = append(*list, op)
		found, err := d.object(func(name string) error { return d.request(op, name, depth) })
		if err == nil && !found {
			return errors.New("an operation is null")
		}
		return err
	})
}

// request reads a field of an operation.
func (d *txnDecoder) request(op *pb.RequestOp, name string, depth int) error {
	field := new(pb.RequestOp)
	if name == "request_txn" || name == "requestTxn" {
		nested := new(pb.TxnRequest)
		if found, err := d.txn(nested, depth-1); err != nil || !found {
			return err
		}
		field.Request = &pb.RequestOp_RequestTxn{RequestTxn: nested}
	} else {
		quoted, _ := json.Marshal(name) // A string has no error.
		if err := d.whole("{"+string(quoted)+":", field, "}"); err != nil || field.Request == nil {
			return err
		}
	}
	if op.Request != nil {
		return fmt.Errorf("an operation has a second request, %q", name)
	}
	op.Request = field.Request
	return nil
}

// whole reads the next value at once, and unmarshals it between two texts.
func (d *txnDecoder) whole(before string, m proto.Message, after string) error {
	var value json.RawMessage
	if err := d.in.Decode(&value); err != nil {
		return err
	}
	if err := d.codec.UnmarshalOptions.Unmarshal([]byte(before+string(value)+after), m); err != nil {
		return err
	}
	return d.grow(proto.Size(m))
}

// grow counts bytes of the message, for which the body may be read further.
func (d *txnDecoder) grow(bytes int) error {
	d.size += int64(bytes)
	if most := d.body.limit / jsonFactor; d.size > most {
		_, err := d.body.discard()
		return errors.Join(d.body.refuse(d.size, most), err)
	}
	if bytes > 0 {
		d.body.read = 0
	}
	return nil
}

func (d *txnDecoder) object(field func(name string) error) (found bool, _ error) {
	return d.each('{', func() error {
		name, err := d.in.Token()
		if err != nil {
			return err
		}
		text, _ := name.(string) // The decoder accepts nothing else here.
		return field(text)
	})
}

func (d *txnDecoder) list(item func() error) error {
	_, err := d.each('[', func() error {
		if err := d.grow(itemBytes); err != nil {
			return err
		}
		return item()
	})
	return err
}

// each reads an object or a list, whose members next must read. found is false for null.
func (d *txnDecoder) each(opening json.Delim, next func() error) (found bool, _ error) {
	token, err := d.in.Token()
	if err != nil || token == nil {
		return false, err
	}
	if token != opening {
		return false, fmt.Errorf("expected %v at byte %d of the transaction", opening, d.in.InputOffset())
	}
	for d.in.More() {
		if err := next(); err != nil {
			return false, err
		}
	}
	_, err = d.in.Token()
	return true, err
}
