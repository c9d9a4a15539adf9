package placement

import "github.com/hawser-kv/hawser/proto/placementpb"

// timeQuestion waits for the next message of its session.
type timeQuestion struct {
	session uint64
	reading *placementpb.ClockReading
}

func (s *Service) noteTimeLocked(m *placementpb.ToSequencer) {
	if m.Clock == nil || !s.mu.seq.Leading() {
		return
	}
	if l := s.mu.links[m.NodeId]; l != nil {
		s.cfg.Clock.Note(m.NodeId, m.Clock)
		l.question = timeQuestion{m.Session, m.Clock}
	}
}

func (s *Service) answerTimeLocked(l *link, m *placementpb.FromSequencer) {
	if l.question.reading != nil && l.question.session == m.Session {
		m.Clock = s.cfg.Clock.Answer(l.question.reading)
		l.question = timeQuestion{}
	}
}
