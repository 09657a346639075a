package console_test

import (
	"testing"

	"ottla.dev/ottla/connect/datagen"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/test/workertest"
)

func TestConnectorFormsTakeJSON(t *testing.T) {
	s := newShop(t)
	w := workertest.Start(t, map[string]string{"bootstrap.servers": s.bootstrap[0]}, datagen.Plugins())
	s.open(web.Config{Connect: &web.Service{URL: w.URL}})
	picker := s.Get("/new/connector").
		Has("Data generator Writes random records, for demonstrations and load tests. io.")
	form := picker.Find(`href="(/new/connector/[^"]+)"`)[0]
	s.Get(form).Has("New connector: Data generator")

	const (
		paste      = "/new/connector-json"
		properties = `"kafka.topic": "users", "quickstart": "users", "tasks.max": 1,
			"value.converter": "JsonConverter", "value.converter.schemas.enable": false`
		config = `{"connector.class": "DatagenConnector", ` + properties + `}`
		whole  = `{"name": "users", "config": ` + config + `}`
	)
	for _, text := range []string{"{" + properties + "}", config, whole} {
		s.Post(form, "p.name", "users", "other", text).
			Has("The config is valid.", `"value.converter.schemas.enable": "false"`)
	}
	s.Post(form, "p.name", "other", "other", whole).Has("name has a different value in its own field")
	s.Post(form, "other", `{"connector.class": "S3SinkConnector"}`).Has("but this form is for")

	for text, want := range map[string]string{
		config:                           "has no name",
		`{"name": "x"}`:                  "connector.class is missing",
		`{"name": "x",}`:                 "Invalid JSON",
		`[]`:                             "expected a JSON object",
		`{"name": "x", "topics": ["a"]}`: `write a list as "a,b"`,
		`{"name": "x", "connector.class": "Missing"}`:                           "Missing",
		`{"name": "x", "connector.class": "DatagenConnector"}`:                  "kafka.topic:",
		`{"name": "x", "connector.class": "DatagenConnector", "a": "[hidden]"}`: "replace [hidden] with the secret",
	} {
		page := s.Post(paste, "other", text).Has(want)
		if len(page.Find(`(role="alert")`)) == 0 {
			t.Errorf("%s is accepted: %s", text, page.Text)
		}
	}

	stopped := `{"name": "users", "initial_state": "STOPPED", "config": ` + config + `}`
	s.Post(paste, "other", stopped).Confirm("").Has("Created connector users.")
	s.Await("/connectors/users", "Stopped")
	s.Post(paste, "other", whole).Has("already exists")
	s.Post("/connectors/users/edit", "other", `{"name": "renamed"}`).Has("cannot be renamed")
}

func TestTimeFieldsTakeTheConsolesFormatAndAges(t *testing.T) {
	s := newShop(t)
	s.commit("billing", 4)
	const reset = "/groups/billing/reset"
	s.Get(reset).Has("In UTC, unless")
	s.Post(reset, "to", "time", "time", "2020-03-01 09:30:15.250 -05:00").Has("--to-time=2020-03-01T14:30:15.25Z")
	s.Post(reset, "to", "duration", "duration", "1d12h").Has("Replays 4")
	s.Post(reset, "to", "time", "time", "7d").Confirm("").Has("Reset the offsets")
	s.wantOffset("billing", 0)
	s.Get("/topics/orders?from=7d").Has("Lima").Lacks(`role="alert"`)

	// The orders are an hour apart.
	const deleteRecords = "/topics/orders/delete-records"
	s.Post(deleteRecords, "before", "0").Has("0 records will be deleted")
	s.Post(deleteRecords, "before", "150m").Has("8 records will be deleted").Confirm("orders").Has("Deleted 8 records.")
}
