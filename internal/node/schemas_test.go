package node_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

const validateValues = "confluent.value.schema.validation"

// fakeRegistry gives every subject the same versions.
type fakeRegistry struct {
	ids      atomic.Pointer[[]int] // by version
	hangs    atomic.Bool
	requests atomic.Int64
}

func (f *fakeRegistry) set(ids ...int) { f.ids.Store(&ids) }

func (f *fakeRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	f.requests.Add(1)
	if f.hangs.Load() {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	ids := *f.ids.Load()
	var body any = []string{}
	if _, text, ok := strings.Cut(r.URL.Path, "/versions/"); ok {
		version, _ := strconv.Atoi(text)
		body = map[string]int{"id": ids[version-1]}
	} else if strings.HasSuffix(r.URL.Path, "/versions") {
		body = []int{1, 2, 3}[:len(ids)]
	}
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(body)
	return w.Result(), err
}

// validating is a node whose topic t validates values. The schema ID 1 is registered.
type validating struct {
	*testing.T
	f        *fixture
	c        client
	registry fakeRegistry
}

func withValidation(t *testing.T, test func(*validating)) {
	synctest.Test(t, func(t *testing.T) {
		v := &validating{T: t, f: start(t, vfs.NewMem(), map[string]string{"connections.max.idle.ms": "86400000"})}
		defer v.f.stop()
		v.registry.set(1)
		v.f.node.SetSchemaRegistry(&v.registry)
		v.c = v.f.dial()
		defer v.c.c.Close()
		v.c.create("t", 1)
		v.c.alterTopic("t", validateValues, "true")
		test(v)
	})
}

func framed(id byte) string { return string([]byte{0, 0, 0, 0, id, 'x'}) }

func withSchema(id byte) []byte { return build(plain(), framed(id)) }

func inSequence(sequence int32, value string) []byte {
	options := plain()
	options.Producer = model.Producer{ID: 7}
	options.Sequence = sequence
	return build(options, value)
}

// expect produces a batch, and checks the error and the parts of its message.
func (v *validating) expect(records []byte, want *kerr.Error, parts ...string) {
	v.Helper()
	p := v.c.produce("t", -1, records)
	if got := kerr.TypedErrorForCode(p.ErrorCode); got != want {
		v.Fatalf("got error %d, want %v", p.ErrorCode, want)
	}
	for _, part := range parts {
		if p.ErrorMessage == nil || !strings.Contains(*p.ErrorMessage, part) {
			v.Errorf("the message lacks %q: %+v", part, p)
		}
	}
}

func (v *validating) expectHealth(want condition.State) {
	v.Helper()
	var got condition.Part
	for _, part := range v.f.node.Parts() {
		if part.Name == "schema-validation" {
			got = part
		}
	}
	if got.State != want {
		v.Errorf("got %+v, want the state %q", got, want)
	}
}

func TestSchemaValidationConfigs(t *testing.T) {
	withValidation(t, func(v *validating) {
		v.c.alterTopic("t", validateValues, "false")
		for _, name := range []string{"confluent.%s.schema.validation", "redpanda.%s.schema.id.validation"} {
			for part, other := range map[string]string{"key": "value", "value": "key"} {
				lacking := map[string][]byte{
					"key":   at(time.Now(), "text", framed(1)),
					"value": at(time.Now(), framed(1), "text"),
				}
				v.c.alterTopic("t", fmt.Sprintf(name, part), "true")
				v.expect(lacking[part], kerr.InvalidRecord, "no schema ID", "subject t-"+part)
				v.expect(lacking[other], nil)
				v.c.alterTopic("t", fmt.Sprintf(name, part), "false")
				v.expect(lacking[part], nil)
			}
		}
		v.expectHealth("")
		v.c.alterTopic("t", "redpanda.key.subject.name.strategy", "TopicNameStrategy")
		for _, c := range []struct{ topic, key, value, want string }{
			{"u", "confluent.value.subject.name.strategy", "com.acme.ByTenant", "Java classes"},
			{"u", "confluent.schema.validation.context.name", ":.a:", ".staging"},
			{"_schemas", validateValues, "true", "store their state"},
		} {
			req := kmsg.NewPtrCreateTopicsRequest()
			req.Topics = []kmsg.CreateTopicsRequestTopic{{
				Topic: c.topic, NumPartitions: 1, ReplicationFactor: 1,
				Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: c.key, Value: &c.value}},
			}}
			got := do[*kmsg.CreateTopicsResponse](v.c, req, 7).Topics[0]
			if got.ErrorCode != kerr.InvalidConfig.Code || !strings.Contains(*got.ErrorMessage, c.want) {
				v.Errorf("%s=%s: got %+v", c.key, c.value, got)
			}
		}
	})
}

func TestSchemaValidationFollowsTheRegistry(t *testing.T) {
	withValidation(t, func(v *validating) {
		v.expect(build(plain(), framed(1), framed(2)), kerr.InvalidRecord, "topic t", "record 1", "ID 2", "t-value")
		v.registry.set(1, 2)
		v.expect(withSchema(2), nil)
		v.registry.set(3, 4) // the subject was deleted permanently, and has new versions with the same numbers
		v.expect(withSchema(3), nil)
		v.registry.set(3)
		time.Sleep(6 * time.Minute)
		v.expect(withSchema(4), kerr.InvalidRecord)
	})
}

func TestSchemaValidationSharesLookupsWithJunk(t *testing.T) {
	withValidation(t, func(v *validating) {
		const producers = 10
		const batches = 20
		var junk sync.WaitGroup
		for i := range byte(producers) {
			c := v.f.dial()
			junk.Go(func() {
				defer c.c.Close()
				for j := range byte(batches) {
					if code := c.produce(
						"t", -1, withSchema(10+i*batches+j),
					).ErrorCode; code != kerr.InvalidRecord.Code {
						v.Errorf("junk got error %d", code)
					}
				}
			})
		}
		v.expect(withSchema(1), nil)
		v.registry.set(1, 2)
		v.expect(withSchema(2), nil)
		junk.Wait()
		if n := v.registry.requests.Load(); n > 4*batches {
			v.Errorf("the registry got %d requests", n)
		}
	})
}

func TestSchemaValidationAcceptsTheRetryOfAStoredBatch(t *testing.T) {
	withValidation(t, func(v *validating) {
		v.c.alterTopic("t", validateValues, "false")
		v.expect(inSequence(0, "text"), nil)
		v.c.alterTopic("t", validateValues, "true")
		v.expect(inSequence(0, "text"), nil)
		v.expect(inSequence(1, "text"), kerr.InvalidRecord, "no schema ID")
		if p := v.c.produce("t", -1, inSequence(1, framed(1))); p.BaseOffset != 1 {
			v.Errorf("got %+v, want offset 1", p)
		}
	})
}

func TestSchemaValidationKeepsOrderInAnOutage(t *testing.T) {
	withValidation(t, func(v *validating) {
		v.expect(withSchema(1), nil)
		v.registry.set(1, 2)
		v.registry.hangs.Store(true)
		time.Sleep(10 * time.Minute)
		v.expectHealth(condition.Degraded)
		v.expect(withSchema(1), nil)
		v.expect(build(plain(), "text"), kerr.InvalidRecord)

		began := time.Now()
		for range 3 {
			v.expect(inSequence(0, framed(2)), kerr.NotEnoughReplicas, "t-value", "schema registry")
			v.expect(inSequence(1, framed(1)), kerr.NotEnoughReplicas)
		}
		if waited := time.Since(began); waited > 4*time.Second { // of the fake clock
			v.Errorf("the connection waited for %v", waited)
		}
		unsequenced := v.f.dial()
		defer unsequenced.c.Close()
		if code := unsequenced.produce("t", -1, withSchema(2)).ErrorCode; code != kerr.NotEnoughReplicas.Code {
			v.Errorf("got error %d", code)
		}
		if _, err := unsequenced.try(produceRequest("t", [16]byte{}, -1, withSchema(1)), 9); err == nil {
			v.Error("a batch without a sequence number has overtaken a rejected batch")
		}
		time.Sleep(time.Minute)
		v.expectHealth(condition.Failed)

		v.registry.hangs.Store(false)
		time.Sleep(time.Minute)
		v.expectHealth(condition.Working)
		v.expect(inSequence(0, framed(2)), nil)
		if p := v.c.produce("t", -1, inSequence(1, framed(1))); p.BaseOffset != 3 {
			v.Errorf("got %+v, want offset 3", p)
		}
	})
}

func TestSchemaValidationWithoutARegistry(t *testing.T) {
	for _, mode := range []string{"redpanda", "none"} {
		synctest.Test(t, func(t *testing.T) {
			v := &validating{T: t, f: start(t, vfs.NewMem(), map[string]string{"enable_schema_id_validation": mode})}
			defer v.f.stop()
			v.c = v.f.dial()
			defer v.c.c.Close()
			v.c.create("t", 1)
			v.c.alterTopic("t", validateValues, "true")
			time.Sleep(time.Minute)
			v.expectHealth(condition.Degraded)
			if mode == "none" {
				v.expect(build(plain(), "text"), nil)
			} else {
				v.expect(withSchema(1), kerr.NotEnoughReplicas, "confluent.schema.registry.url")
			}
		})
	}
}
