package sink

import "ottla.dev/ottla/connect"

// Documents need not share their fields or types, so a change event of MongoDB becomes a row with one column of JSON.

func documentSchema() *connect.Schema {
	text := &connect.Schema{Type: connect.TypeString, Name: "io.debezium.data.Json"}
	return &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{{Name: "document", Schema: text}}}
}

// skipPatch keeps a warning while a row lacks an update that came without its document. That is brief if the
// document was deleted before the source could look it up.
func (s *sink) skipPatch(r *connect.SinkRecord) {
	s.losses.Outdate(r, lossPatch, "topic "+r.Topic+": updates without their documents were skipped; "+
		"set capture.mode=change_streams_update_full in the source, and "+readAgain)
}
