package risk

// Consent is the risks of a recovery that the operator accepts. Their flags describe them.
type Consent struct {
	// KeepNewest also changes the plan: it keeps all that the survivors hold, even if that is no prefix of history.
	KeepNewest         bool
	AllowLostWrites    bool
	AllowEmptySpans    bool
	AllowOldMeta       bool
	AllowSecondPrimary bool
	AllowExposedKeys   bool
}

// ByFlag returns the fields by their flags.
func (c *Consent) ByFlag() map[Flag]*bool {
	return map[Flag]*bool{
		KeepNewest: &c.KeepNewest, AllowLostWrites: &c.AllowLostWrites,
		AllowEmptySpans: &c.AllowEmptySpans, AllowOldMeta: &c.AllowOldMeta,
		AllowSecondPrimary: &c.AllowSecondPrimary, AllowExposedKeys: &c.AllowExposedKeys,
	}
}
