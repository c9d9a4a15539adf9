package admission

// memory divides the bytes of waiting and running requests between clients.
type memory struct {
	limit, held int64
	principals  map[string]account
	holdings    map[holding]int64
}

// holding is a connection's part of one lane, so that its bulk work cannot shut out its other requests.
type holding struct {
	Client
	lane Lane
}

func holder(r *Request) holding { return holding{r.Client, r.lane} }

type account struct {
	held     int64
	holdings int64
}

// admits lets anyone use three quarters of the limit. The rest is for clients that hold less than
// an equal share, and its second half for their small requests.
func (m *memory) admits(r *Request) bool {
	total := m.held + r.bytes
	switch {
	case m.held == 0 || total <= m.limit/4*3:
		return true
	case total > m.limit || r.lane == BulkWrite && total > m.limit/8*7:
		return false
	}
	held := m.holdings[holder(r)]
	share := m.limit / 2 / int64(len(m.principals))
	return held == 0 || held < share/m.principals[r.Client.Principal].holdings
}

// add counts bytes, which are negative when a request ends.
func (m *memory) add(c holding, bytes int64) {
	if bytes == 0 {
		return
	}
	a, before := m.principals[c.Principal], m.holdings[c]
	m.held, a.held = m.held+bytes, a.held+bytes
	switch {
	case before == 0:
		a.holdings++
		m.holdings[c] = bytes
	case before+bytes == 0:
		a.holdings--
		delete(m.holdings, c)
	default:
		m.holdings[c] = before + bytes
	}
	if a.held == 0 {
		delete(m.principals, c.Principal)
	} else {
		m.principals[c.Principal] = a
	}
}
