package worker

import "testing"

// Stored signatures must stay valid, so the bytes that they cover must not change.
func TestSignedContentOfVersion1(t *testing.T) {
	config := map[string]string{"b": "<", "a": "1"}
	for want, got := range map[string][]byte{
		`["config","g","c",[{"a":"1","b":"\u003c"}]]`: encodeSigned("config", "g", "c", []any{config}),
		`["tasks","g","c",["header",[{"a":"1","b":"\u003c"}]]]`: encodeSigned(
			"tasks", "g", "c", []any{"header", []map[string]string{config}}),
	} {
		if string(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
