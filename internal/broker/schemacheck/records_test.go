package schemacheck

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
)

// manyRecords is a registry in which the ID N below 100 has the record RN, and the subject t-RN. A higher ID has a
// subject of the topic t-eu.
type manyRecords struct{}

func (manyRecords) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch id, wantsSubjects := strings.CutSuffix(strings.TrimPrefix(r.URL.Path, "/schemas/ids/"), "/subjects"); {
	case !wantsSubjects:
		fmt.Fprintf(w, `{"schema":"{\"type\":\"record\",\"name\":\"R%s\"}"}`, id)
	case len(id) < 3:
		fmt.Fprintf(w, `["t-R%s"]`, id)
	default:
		fmt.Fprintf(w, `["t-eu-R%s"]`, id)
	}
	return w.Result(), nil
}

func TestBatchWithManyRecordTypes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checker := New(t.Context(), Config{
			Registry: InProcess(manyRecords{}),
			Enabled:  func() bool { return true },
			Log:      slog.New(slog.DiscardHandler),
		})
		codecs := batch.NewCodecs()
		for last, want := range map[byte]batch.SchemaFaults{99: 0, 100: batch.UnknownValueSchema} {
			builder := codecs.NewBuilder(batch.Plain(0, 0))
			for id := range last + 1 {
				builder.Add(0, nil, []byte{0, 0, 0, 0, id})
			}
			b, err := builder.Build()
			if err != nil {
				t.Fatal(err)
			}
			r := Request{Checker: checker, BeforeWait: func() {}}
			schemas := r.Rules("t", false, true, config.SubjectNaming{Values: config.TopicRecordName})
			validate := func() error {
				_, err := codecs.Validate(b, batch.Rules{KeepCodec: true, Schemas: schemas})
				return err
			}
			if err := r.Recheck(validate(), validate); Faults(err) != want || want == 0 && err != nil {
				t.Errorf("up to the ID %d: got %v", last, err)
			}
		}
	})
}
