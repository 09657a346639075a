package lookup

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
)

// serving returns a registry that has only these responses, and serves each once.
func serving(responses map[string]string) Registry {
	return func(_ context.Context, path string, into any) error {
		response, ok := responses[path]
		if !ok {
			return fmt.Errorf("unexpected request for %s", path)
		}
		delete(responses, path)
		return json.Unmarshal([]byte(response), into)
	}
}

// native decodes a value of one zero byte with schema 1.
func native(codecs decode.Registry, subject string) ([]byte, error) {
	r := &kgo.Record{Value: []byte{0, 0, 0, 0, 1, 0}}
	return decode.NewForSubjects(codecs, "", subject).Native(r, decode.ValuePart)
}

func TestDecoderKeepsContextsApart(t *testing.T) {
	const user = `"schema":"\"E\"","references":[{"name":"E","subject":"e","version":1}]`
	enum := func(symbol string) string {
		return fmt.Sprintf(`{"schema":%q}`, `{"type":"enum","name":"E","symbols":["`+symbol+`"]}`)
	}
	codecs := serving(map[string]string{
		"/schemas/ids/1?subject=a%26b-value":         `{` + user + `}`,
		"/schemas/ids/1?subject=c-value":             `{"subject":":.east:c-value",` + user + `}`,
		"/subjects/e/versions/1?deleted=true":        enum("DEFAULT"),
		"/subjects/:.east:e/versions/1?deleted=true": enum("EAST"),
	}).Codecs(t.Context())
	for range 2 {
		for subject, want := range map[string]string{"a&b-value": `"DEFAULT"`, "c-value": `"EAST"`} {
			if got, err := native(codecs, subject); err != nil || string(got) != want {
				t.Errorf("subject %s: got %s, %v; want %s", subject, got, err, want)
			}
		}
	}
}

func TestRulesAreNotSkipped(t *testing.T) {
	for _, c := range []struct {
		ruleSet       string
		writes, reads bool
	}{
		{`{"domainRules":[{"name":"pii","mode":"WRITEREAD","type":"ENCRYPT"}]}`, false, true},
		{`{"encodingRules":[{"name":"pii","type":"ENCRYPT_PAYLOAD"}]}`, false, false},
		{`{"domainRules":[{"name":"pii","mode":"WRITE","disabled":true},{"name":"r","mode":"READ"}]}`, true, true},
		{`{"migrationRules":[{"name":"m","mode":"UPGRADE"}]}`, true, true},
	} {
		response := `{"id":1,"schema":"\"int\"","ruleSet":` + c.ruleSet + `}`
		get := serving(map[string]string{"/subjects/s/versions/latest": response, "/schemas/ids/1?subject=s": response})
		check := func(action string, err error, allowed bool) {
			if allowed && err != nil || !allowed && !strings.Contains(fmt.Sprint(err), `rule "pii"`) {
				t.Errorf("%s with %s: got %v", action, c.ruleSet, err)
			}
		}
		_, _, err := get.Encoder(t.Context(), "s")
		check("writing", err, c.writes)
		_, err = native(get.Codecs(t.Context()), "s")
		check("reading", err, c.reads)
	}
}
