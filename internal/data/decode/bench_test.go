package decode_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// BenchmarkPlainJSON shows what detecting the format adds to one pass over the fields of plain JSON.
func BenchmarkPlainJSON(b *testing.B) {
	const text = `{"auction":1007,"bidder":1001,"price":73134520,"channel":"Google",` +
		`"url":"https://www.example.com/a/b/item.htm?query=1","dateTime":1700000000000,"extra":"abcdefghijklmnop"}`
	scan := func(b *testing.B, it value.Items) {
		for it.Next() {
		}
		if !it.Valid() {
			b.Fatal("invalid JSON")
		}
	}
	b.Run("fields", func(b *testing.B) {
		for b.Loop() {
			scan(b, value.Fields(text, false))
		}
	})
	b.Run("decoder", func(b *testing.B) {
		d := decode.New(nil, "t")
		r := &kgo.Record{Value: []byte(text)}
		for b.Loop() {
			p, _ := d.Value(r)
			scan(b, p.Fields())
		}
	})
}
