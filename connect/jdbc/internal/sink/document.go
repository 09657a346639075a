package sink

import (
	"fmt"

	"ottla.dev/ottla/connect"
)

// Documents need not share their fields or types, so a change event of MongoDB becomes a row with one column of JSON.

// maxPartial limits the documents of a topic whose missing updates are remembered.
const maxPartial = 10_000

func documentSchema() *connect.Schema {
	text := &connect.Schema{Type: connect.TypeString, Name: "io.debezium.data.Json"}
	return &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{{Name: "document", Schema: text}}}
}

// followPartial keeps a warning while a row lacks an update that came without its document. That is brief if the
// document was deleted before the source could look it up.
func (s *sink) followPartial(r *connect.SinkRecord, h *history, isPartial bool) {
	key, isStruct := r.Key.(*connect.Struct)
	if !isStruct || (!isPartial && len(h.partial) == 0) {
		return
	}
	message := "topic " + r.Topic + ": updates without their documents were skipped; " +
		"set capture.mode=change_streams_update_full in the source, and " + readAgain
	id := fmt.Sprint(key.Values)
	switch {
	case isPartial && len(h.partial) >= maxPartial:
		s.endWarning(message)
		s.warnOfLoss(message)
	case isPartial:
		h.partial[id] = true
		s.warn(message)
	case h.partial[id]:
		delete(h.partial, id)
		if len(h.partial) == 0 {
			s.endWarning(message)
		}
	}
}
