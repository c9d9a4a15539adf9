package config

// automaticOption is a size that the node chooses while it is 0. Only leaving the option out does that.
func automaticOption(name, usage string, field func(*Config) *int64, lowest, highest int64) option {
	o := integerOption(name, usage, field, lowest, highest)
	get := o.get
	o.optional = true
	o.get = func(c *Config) string {
		if *field(c) == 0 {
			return ""
		}
		return get(c)
	}
	return o
}
