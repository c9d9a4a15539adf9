package rangepb

// Hull returns the smallest interval that has both. Either may be nil, which has no revision.
func (l *LostRevisions) Hull(other *LostRevisions) *LostRevisions {
	switch {
	case l == nil:
		return other
	case other == nil:
		return l
	}
	return &LostRevisions{After: min(l.After, other.After), UpTo: max(l.UpTo, other.UpTo)}
}
