package kube

import (
	"bytes"
	"math/rand/v2"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// template is an encoded object with holes for what differs between its instances. Filling holes
// is much cheaper than encoding an object for each write.
type template struct {
	name  string
	data  []byte
	holes []hole
}

// hole is one value, which may occur at several offsets.
type hole struct {
	placeholder string
	offsets     []int
	// The first width bytes are replaced with bytes of the alphabet.
	width    int
	alphabet string
	// volatile values change with each version of an instance.
	volatile bool
}

// render overwrites buffer with a version of an instance.
func (t *template) render(buffer []byte, instance, version uint64) []byte {
	buffer = append(buffer[:0], t.data...)
	var stable, volatile rand.PCG
	stable.Seed(instance, 0)
	volatile.Seed(instance, version+1)
	for _, h := range t.holes {
		source := &stable
		if h.volatile {
			source = &volatile
		}
		first := buffer[h.offsets[0]:][:h.width]
		for i := range first {
			first[i] = h.alphabet[source.Uint64()>>32*uint64(len(h.alphabet))>>32]
		}
		for _, at := range h.offsets[1:] {
			copy(buffer[at:], first)
		}
	}
	return buffer
}

const (
	hexDigits    = "0123456789abcdef"
	base64Digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
	nameDigits   = "bcdfghjklmnpqrstvwxz2456789"
	// varintDigits have the continuation bit, so that they keep the length of a varint.
	varintDigits = "\x81\x89\x92\x9a\xa3\xab\xb4\xbc\xc5\xcd\xd6\xde\xe7\xef\xf8\xff"
)

var vocabulary = strings.Fields(`account admin agent alert analytics api archive asset audit auth backend
	backup balance batch billing broker bucket budget buffer build cache campaign canary cart catalog
	certificate channel checkout client cluster collector config connection console consumer content
	control coupon customer dashboard database deadline debug delivery device digest discovery dispatch
	document domain driver edge email endpoint engine error export feature feed filter fleet forecast
	fraud frontend gateway graph group handler health history identity image import index ingest
	insight interval inventory invoice journal kafka key label ledger level limit listener loader
	location logging mailer manager market media member mesh message metrics mirror mobile model
	monitor network notify offer operator order origin partner payment pipeline platform policy pool
	portal postgres pricing primary profile provider proxy publisher query queue quota ranking reader
	redis refund region registry relay render replica report request resolver retry review risk route
	runtime sample scheduler schema search secret security segment server session settings shard
	shipping signal socket storage stream support sync team telemetry tenant threshold timeout token
	topic tracing traffic upload user vault vendor version wallet warehouse webhook window worker zone`)

// builder draws the values of one template.
type builder struct {
	*rand.Rand
	holes []hole
}

func (b *builder) random(alphabet string, n int) string {
	s := make([]byte, n)
	for i := range s {
		s[i] = alphabet[b.IntN(len(alphabet))]
	}
	return string(s)
}

func (b *builder) words(n int, separator string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = vocabulary[b.IntN(len(vocabulary))]
	}
	return strings.Join(all, separator)
}

// unique returns a placeholder for a value that each instance has its own of.
func (b *builder) unique(alphabet string, n int) string {
	s := b.random(alphabet, n)
	b.holes = append(b.holes, hole{placeholder: s, width: n, alphabet: alphabet})
	return s
}

func (b *builder) uid() string {
	return b.unique(hexDigits, 8) + "-" + b.random(hexDigits, 4) + "-4" + b.random(hexDigits, 3) + "-" + b.random(hexDigits, 4) + "-" + b.unique(hexDigits, 12)
}

// timestamp returns a field with a time that changes with each version.
func (b *builder) timestamp(n protowire.Number) []byte {
	seconds := number(1, 1_790_000_000+b.IntN(1<<20))
	b.holes = append(b.holes, hole{placeholder: string(seconds[1:]), width: 2, alphabet: varintDigits, volatile: true})
	return nested(n, seconds, number(2, 0))
}

// finish locates the placeholders in the encoded object.
func (b *builder) finish(name string, data []byte) *template {
	t := &template{name: name, data: data}
	for _, h := range b.holes {
		for from := 0; ; {
			i := bytes.Index(data[from:], []byte(h.placeholder))
			if i < 0 {
				break
			}
			h.offsets = append(h.offsets, from+i)
			from += i + len(h.placeholder)
		}
		if h.offsets != nil {
			t.holes = append(t.holes, h)
		}
	}
	return t
}

// templates returns n templates of one kind. They depend only on the seed.
func templates(seed uint64, n int, build func(*builder) *template) []*template {
	all := make([]*template, n)
	for i := range all {
		all[i] = build(&builder{Rand: rand.New(rand.NewPCG(seed, uint64(i)))})
	}
	return all
}
