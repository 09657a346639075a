package controller

import (
	"fmt"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A broker reports the offsets of an open metadata transaction, although its image still has the deleted topics.
func TestNameIsHeldUntilBrokersHaveTheWholeDeletion(t *testing.T) {
	for _, c := range []struct {
		topics int
		drop   bool
	}{{1, false}, {1, true}, {maxRecords + 1, false}, {maxRecords + 1, true}} {
		w := newStandbyWorld(t)
		w.c.cfg.Lease = time.Second
		var names args
		var create, drop mirror.Change
		for i := range c.topics {
			id := model.UUID{1, byte(i >> 8), byte(i)}
			topic := mirror.NewTopic{Name: fmt.Sprint("t", i), SourceID: id, Partitions: 1}
			names.words = append(names.words, topic.Name)
			create.Create = append(create.Create, topic)
			drop.Drop = append(drop.Drop, topic.SourceID)
		}
		if c.drop {
			w.accepts(create)
			w.accepts(drop)
		} else {
			w.handle(w.create(names))
			w.handle(w.delete(names))
		}
		end := w.img.Offset()
		for _, offset := range []model.Offset{end - 1, end} {
			for id := 1; id <= 3; id++ {
				w.play(t, fmt.Sprintf("beat %d offset=%d", id, offset))
			}
			if held := w.c.checkRecreation(w.env(), "t0", model.ZeroUUID) != nil; held != (offset < end) {
				t.Errorf("%+v: held is %v at offset %d of %d", c, held, offset, end)
			}
		}
	}
}
