package follow

import "github.com/hawser-kv/hawser/internal/extension"

// abilities are the optional interfaces of a Source. Each is nil if the source lacks it.
type abilities struct {
	sizer     Sizer
	holder    extension.Holder
	consenter extension.Consenter
}

func abilitiesOf(source Source) (a abilities) {
	a.sizer, _ = source.(Sizer)
	a.holder, _ = source.(extension.Holder)
	a.consenter, _ = source.(extension.Consenter)
	return a
}
