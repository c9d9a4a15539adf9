package placement

import "github.com/hawser-kv/hawser/proto/placementpb"

func (s *Service) noteTimeLocked(m *placementpb.ToSequencer) {
	if m.Clock == nil || !s.mu.seq.Leading() {
		return
	}
	if l := s.mu.links[m.NodeId]; l != nil {
		s.cfg.Clock.Note(m.NodeId, m.Clock)
		l.question = m
	}
}

func (s *Service) answerTimeLocked(l *link, m *placementpb.FromSequencer) {
	if l.question != nil && l.question.Session == m.Session {
		m.Clock = s.cfg.Clock.Answer(l.question.Clock)
		l.question = nil
	}
}
