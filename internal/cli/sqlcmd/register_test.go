package sqlcmd_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

// register implements `register SUBJECT FILE`, which adds an Avro schema to the registry once that is ready.
func register(ts *testscript.TestScript, _ bool, args []string) {
	body, err := json.Marshal(map[string]string{"schema": ts.ReadFile(args[1])})
	ts.Check(err)
	address := ts.Getenv("OTTLA_REGISTRY_URL") + "/subjects/" + args[0] + "/versions"
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		resp, err := http.Post(address, "application/json", bytes.NewReader(body))
		if err != nil {
			continue
		}
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			return
		}
	}
	ts.Fatalf("cannot register the subject %s", args[0])
}
