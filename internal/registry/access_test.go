package registry

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/ottlatest"
)

// A team may read the topics with the prefix "a." and those that it is granted, and write those with the prefix.
type team struct {
	instance
	cl      *kgo.Client
	granted []string
	asked   int // the topics whose rights have been requested
}

func named(name string, fields ...string) string {
	return `{"type":"record","name":"` + name + `","fields":[` + strings.Join(fields, ",") + `]}`
}

func newTeam(t *testing.T) *team {
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	cl, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.AllowAutoTopicCreation())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	a := &team{instance: open(t, bootstrap), cl: cl}
	a.load(
		stored("a.orders-key", 1, `"string"`),
		stored("0.secret-key", 1, `"string"`),
		stored("money", 2, named("Money")),
		stored("item", 3, named("Item", `{"name":"price","type":"Money"}`), refersTo("Money", "money", 1)),
		stored("a.orders-value", 4, named("Order", `{"name":"item","type":"Item"}`), refersTo("Item", "item", 1)),
		stored("a.orders-com.acme.Refund", 5, named("Refund")),
		stored(":.eu:a.orders-value", 1, named("Europe")),
		stored("0.secret-value", 66, named("Secret", `{"name":"secret","type":"Money"}`),
			refersTo("Money", "money", 1)),
		stored(":.secret:b-value", 67, named("Secret")),
		stored("com.acme.Event", 70, named("Event", `{"name":"part","type":"Part"}`), refersTo("Part", "part", 1)),
		stored("part", 71, named("Part")),
		stored("com.acme.Secret", 72, named("Secret", `{"name":"n","type":"int"}`)),
		stored("all", 73, `["Secret"]`, refersTo("Secret", "0.secret-value", 1)),
		storedConfig("0.secret-value", `{"compatibilityLevel":"FULL","compatibilityGroup":"secret"}`),
	)
	return a
}

func (a *team) rights(_ context.Context, topics []string) (httpauth.Rights, error) {
	a.asked += len(topics)
	rights := httpauth.Rights{Topics: map[string]int32{}}
	for _, topic := range topics {
		if strings.HasPrefix(topic, "a.") {
			rights.Topics[topic] = 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationWrite
		} else if slices.Contains(a.granted, topic) {
			rights.Topics[topic] = 1 << kmsg.ACLOperationRead
		}
	}
	return rights, nil
}

// gets checks the status of a response, or a text of its body. The body may have "secret" only if the request has.
func (a *team) gets(want, request, body string) {
	a.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	sender := &httpauth.Sender{Rights: a.rights, Client: httpauth.SenderOn(a.cl).Client}
	ctx := httpauth.WithSender(a.t.Context(), sender)
	w := httptest.NewRecorder()
	a.Handler().ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body)))
	got := w.Body.String()
	leaks := strings.Contains(got, "secret") && !strings.Contains(request+body+want, "secret")
	if fmt.Sprint(w.Code) != want && (w.Code != 200 || !strings.Contains(got, want)) || leaks {
		a.t.Errorf("%s: got %d %.300s, want %s", request, w.Code, got, want)
	}
}

func (a *team) produce(topic string, ids ...uint32) {
	var records []*kgo.Record
	for _, id := range ids {
		records = append(records, &kgo.Record{Topic: topic, Value: binary.BigEndian.AppendUint32([]byte{0}, id)})
	}
	if err := a.cl.ProduceSync(a.t.Context(), records...).FirstErr(); err != nil {
		a.t.Fatal(err)
	}
}

func TestEveryRouteHidesTheSchemasOfOtherTopics(t *testing.T) {
	t.Parallel()
	a := newTeam(t)
	guidOf := func(subject string) string { return a.store().state.subjects[subject][0].GUID }
	own := strings.NewReplacer("{subject}", "a.orders-key", "{version}", "1", "{id}", "1",
		"{guid}", guidOf("a.orders-key"))
	foreign := strings.NewReplacer("{subject}", "0.secret-value", "{version}", "1", "{id}", "66",
		"{guid}", guidOf("0.secret-value"))
	const (
		hasNoSchemas = "has no schemas"
		needsAlter   = "needs Alter on the cluster"
	)
	// The responses for a subject of the team, and for one of another team.
	rules := map[string][2]string{
		"/{$}":                {hasNoSchemas},
		"GET /health":         {hasNoSchemas},
		"GET /schemas/types":  {hasNoSchemas},
		"GET /v1/metadata/id": {hasNoSchemas},
		"GET /config":         {hasNoSchemas},
		"GET /mode":           {hasNoSchemas},

		"POST /restore":              {needsAlter},
		"PUT /config":                {needsAlter},
		"PUT /config/{subject}":      {needsAlter},
		"DELETE /config":             {needsAlter},
		"DELETE /config/{subject}":   {needsAlter},
		"PUT /mode":                  {needsAlter},
		"PUT /mode/{subject}":        {needsAlter},
		"DELETE /mode":               {needsAlter},
		"DELETE /mode/{subject}":     {needsAlter},
		"DELETE /subjects/{subject}": {needsAlter},
		"DELETE /subjects/{subject}/versions/{version}": {needsAlter},

		"GET /contexts": {`[".",".eu"]`, "200"},
		"GET /schemas":  {"Money", "200"},
		"GET /subjects": {
			`[":.eu:a.orders-value","a.orders-com.acme.Refund","a.orders-key","a.orders-value","item","money"]`, "200",
		},
		"GET /schemas/ids/{id}":          {"string", "403"},
		"GET /schemas/ids/{id}/schema":   {"string", "403"},
		"GET /schemas/guids/{guid}":      {"string", "403"},
		"GET /schemas/ids/{id}/subjects": {`["a.orders-key"]`, "404"},
		"GET /schemas/ids/{id}/versions": {"a.orders-key", "404"},
		"GET /schemas/guids/{guid}/ids":  {`"id":1`, "404"},

		"GET /config/{subject}":                                     {"404", "403"},
		"GET /mode/{subject}":                                       {"404", "403"},
		"POST /subjects/{subject}":                                  {`"id":1`, "403"},
		"GET /subjects/{subject}/versions":                          {"[1]", "403"},
		"GET /subjects/{subject}/versions/{version}":                {"string", "403"},
		"GET /subjects/{subject}/versions/{version}/schema":         {"string", "403"},
		"GET /subjects/{subject}/versions/{version}/referencedby":   {"[]", "403"},
		"POST /compatibility/subjects/{subject}/versions":           {"true", "403"},
		"POST /compatibility/subjects/{subject}/versions/{version}": {"true", "403"},
		"POST /subjects/{subject}/versions":                         {`"id":1`}, // the listener requires Write
	}
	for _, route := range Routes() {
		switch want, isStated := rules[route]; {
		case !isStated:
			t.Errorf("%s has no rule in this test", route)
		case want[0] == needsAlter:
			method, path, _ := strings.Cut(own.Replace(route), " ")
			need := httpauth.RegistryPermission(httptest.NewRequest(method, path, nil))
			if need.Level != httpauth.AlterCluster {
				t.Errorf("%s requires only %s", route, need)
			}
		case want[0] == hasNoSchemas:
			a.gets("200", strings.Replace(route, "/{$}", "GET /", 1), "")
		default:
			a.gets(want[0], own.Replace(route), body(`"string"`))
			if want[1] != "" {
				a.gets(want[1], foreign.Replace(route), body(`"string"`))
			}
			if strings.HasPrefix(route, "POST") { // a reference must not make a schema readable
				a.gets("403", own.Replace(route), body(`["Secret"]`, refersTo("Secret", "0.secret-value", 1)))
				a.gets("403", own.Replace(route), body(`["Secret"]`, refersTo("All", "all", 1)))
			}
		}
	}

	a.gets("Money", "GET /subjects/money/versions/1", "")
	a.gets("Money", "GET /schemas/ids/2", "")
	a.gets("[3]", "GET /subjects/money/versions/1/referencedby", "")
	a.gets("Refund", "GET /schemas/ids/5", "")
	a.gets("Europe", "GET /contexts/eu/schemas/ids/1", "")
	a.gets("string", "GET /schemas/ids/1?subject=a.other-key", "")
	a.gets("403", "GET /schemas/ids/66?subject=a.orders-value", "")
	a.gets("403", "GET /subjects/b-value/versions/1", "") // which only another context has
	a.gets("404", "GET /subjects/a.new-value/versions/latest", "")
	a.gets("200", "POST /subjects/a.new-value/versions", body(`["Part"]`, refersTo("Part", "part", 1)))

	a.granted = []string{"_schemas"}
	a.gets("secret", "GET /subjects", "")
	a.gets("secret", "GET /schemas/ids/66", "")
}

func TestRecordsShowWhichSchemasATopicUses(t *testing.T) {
	t.Parallel()
	a := newTeam(t)
	event := body(named("Event", `{"name":"part","type":"Part"}`), refersTo("Part", "part", 1))
	a.gets(`"id":70`, "POST /subjects/com.acme.Event", event)
	a.gets("403", "GET /schemas/ids/70", "")

	// One record in the middle of the topic is enough.
	a.produce("a.events", slices.Concat(slices.Repeat([]uint32{4}, 900), []uint32{70, 66}, make([]uint32, 2000))...)
	a.gets("Event", "GET /schemas/ids/70", "")
	a.gets("Part", "GET /subjects/part/versions/1", "")
	a.gets("Event", "GET /subjects/com.acme.Event/versions/latest", "")
	a.gets("com.acme.Event", "GET /subjects", "")
	a.gets("403", "GET /schemas/ids/72", "")
	a.gets("403", "GET /schemas/ids/66", "") // the team could have made up that record

	a.produce("dc1.0.secret", 66)
	a.gets("403", "GET /schemas/ids/66", "")
	a.granted = []string{"dc1.0.secret"}
	a.gets("secret", "GET /schemas/ids/66", "")
	a.gets(`["0.secret-value"]`, "GET /schemas/ids/66/subjects?subject=dc1.0.secret-value", "")
	a.gets("403", "GET /subjects/0.secret-value/versions/latest", "")
}

func TestLookupByIDChecksFewOfManyTopics(t *testing.T) {
	t.Parallel()
	a := newTeam(t)
	var records [][2]string
	for i := range 10_000 {
		records = append(records, stored(fmt.Sprintf("b%d-value", i), 100+i, named(fmt.Sprint("R", i))))
		records = append(records, stored(fmt.Sprintf("b%d-key", i), 1, `"string"`))
	}
	a.load(records...)
	a.produce("a.orders", 4)
	a.gets("Order", "GET /schemas/ids/4?subject=a.orders-value", "")
	a.gets("Order", "GET /schemas/ids/4", "")
	a.gets("string", "GET /schemas/ids/1", "")
	a.gets("a.orders-value", "GET /subjects", "")
	if a.asked > maxNamedTopics {
		t.Errorf("the registry has requested the rights on %d topics", a.asked)
	}
}
