package mongodb

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

func wrongRecordsAreFoundAndRepaired(d *database) {
	d.insert("a", "{_id: 1, n: 1}", "{_id: 2, n: 2.5}", "{_id: 3, o: {b: 1, a: [null]}}", "{_id: 4}")
	m := newMirror(d)
	m.configure(nil)
	m.expectEqual("a")
	d.command("{update: 'a', updates: [{q: {_id: 3}, u: {$set: {'o.c': 'x', k: 1}}}]}")
	m.expectEqual("a")

	record := func(id int, value string) *kgo.Record {
		r := &kgo.Record{Topic: "p." + d.name + ".a", Key: fmt.Appendf(nil, `{"id":"%d"}`, id)}
		if value != "" {
			r.Value = fmt.Appendf(nil, `{"op":"c","before":null,"after":%q,`+
				`"source":{"connector":"mongodb","name":"p","db":%q,"collection":"a"}}`, value, d.name)
		}
		return r
	}
	wrong := []*kgo.Record{record(1, `{"_id": 1,"n": 7}`), record(2, ""), record(9, `{"_id": 9}`)}
	d.check(m.consumer.ProduceSync(d.Context(), wrong...).FirstErr())
	v := m.worker.Verify("capture", true)
	const want = "[{id=1 different [value] true} {id=2 missing [] true} {id=9 extra [] true}]"
	if got := fmt.Sprint(v.Tables[0].Keys); got != want || v.Summary() != "4 rows are equal; 3 keys were repaired" {
		d.Errorf("got %+v", v)
	}
	m.expectEqual("a")
}
