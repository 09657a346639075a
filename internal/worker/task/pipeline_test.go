package task

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
)

func openPipeline(t *testing.T, overrides props) *pipeline {
	t.Helper()
	p, err := newPipeline(newConfig(t, connect.Connector{}, overrides))
	check(t, err)
	return p
}

// verdict returns the stage of a failure, "dropped" for a filtered record, or else the text of the record.
func verdict(keep bool, failure *RecordError, record string) string {
	switch {
	case failure != nil:
		return failure.Stage
	case !keep:
		return "dropped"
	}
	return record
}

// Each case has the same result for a source, which encodes the record, and for a sink, which decodes it.
func TestARecordPassesTheConvertersAndTransforms(t *testing.T) {
	routers := props{
		"transforms": "a,b", "transforms.a.type": "RegexRouter", "transforms.b.type": "RegexRouter",
		"transforms.a.regex": "(.*)", "transforms.a.replacement": "$1.a",
		"transforms.b.regex": "(.*)", "transforms.b.replacement": "$1.b",
	}
	filter := func(pattern, negate string) props {
		return props{
			"transforms": "f", "transforms.f.type": "Filter",
			"transforms.f.predicate": "p", "transforms.f.negate": negate,
			"predicates": "p", "predicates.p.type": "TopicNameMatches", "predicates.p.pattern": pattern,
		}
	}
	needsStruct := props{"transforms": "k", "transforms.k.type": "ValueToKey", "transforms.k.fields": "id"}
	for name, c := range map[string]struct {
		props                    props
		key, value, header, want string
	}{
		"no transforms":              {nil, "k", "v", "h", "orders k v trace=h"},
		"transforms in order":        {routers, "k", "v", "h", "orders.a.b k v trace=h"},
		"predicate holds":            {filter("orders", "false"), "k", "v", "h", "dropped"},
		"predicate does not hold":    {filter("other", "false"), "k", "v", "h", "orders k v trace=h"},
		"negated predicate":          {filter("other", "true"), "k", "v", "h", "dropped"},
		"transform fails":            {needsStruct, "k", "v", "h", "TRANSFORMATION"},
		"key cannot be converted":    {nil, "malformed", "v", "h", "KEY_CONVERTER"},
		"value cannot be converted":  {nil, "k", "malformed", "h", "VALUE_CONVERTER"},
		"header cannot be converted": {nil, "k", "v", "malformed", "HEADER_CONVERTER"},
	} {
		t.Run("encode/"+name, func(t *testing.T) {
			headers := []connect.Header{{Name: "trace", Value: c.header}}
			in := connect.Record{Topic: "orders", Key: c.key, Value: c.value, Headers: headers}
			var out outgoing
			keep, failure := openPipeline(t, c.props).encode(t.Context(), &in, &out)
			text := fmt.Sprintf("%s %s %s", out.Topic, out.Key, out.Value)
			for _, h := range out.Headers {
				text += fmt.Sprintf(" %s=%s", h.Key, h.Value)
			}
			if got := verdict(keep, failure, text); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
		t.Run("decode/"+name, func(t *testing.T) {
			headers := []kgo.RecordHeader{{Key: "trace", Value: []byte(c.header)}}
			in := kgo.Record{Topic: "orders", Key: []byte(c.key), Value: []byte(c.value), Headers: headers}
			var out connect.SinkRecord
			keep, failure := openPipeline(t, c.props).decode(t.Context(), &in, &out)
			text := fmt.Sprintf("%s %s %s", out.Topic, out.Key, out.Value)
			for _, h := range out.Headers {
				text += fmt.Sprintf(" %s=%s", h.Name, h.Value)
			}
			if got := verdict(keep, failure, text); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// The operation fails three times and then succeeds. The waits before its retries start at 300 ms and double.
func TestOnlyRetriableErrorsAreRetriedWithinTheTimeout(t *testing.T) {
	outage := connect.Retriable{Err: errUnreachable}
	for name, c := range map[string]struct {
		timeout string
		cause   error
		retries int
		fails   bool
	}{
		"no retries":    {"0", outage, 0, true},
		"short timeout": {"500", outage, 2, true},
		"long timeout":  {"60000", outage, 3, false},
		"no timeout":    {"-1", &outage, 3, false},
		"bad record":    {"-1", errMalformed, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := openPipeline(t, props{"errors.retry.timeout": c.timeout})
				retries := 0
				_, failure := p.retry(t.Context(), &RecordError{Err: c.cause}, func() (bool, *RecordError) {
					retries++
					if retries < 3 {
						return false, &RecordError{Err: c.cause}
					}
					return true, nil
				})
				if retries != c.retries || (failure != nil) != c.fails {
					t.Errorf("got %d retries and the failure %v, want %d retries", retries, failure, c.retries)
				}
			})
		})
	}
}
