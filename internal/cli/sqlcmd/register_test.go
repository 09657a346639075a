package sqlcmd_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/rogpeppe/go-internal/testscript"

	"ottla.dev/ottla/internal/test/wait"
)

// register implements `register SUBJECT FILE`, which adds an Avro schema to the registry once that is ready.
func register(ts *testscript.TestScript, _ bool, args []string) {
	body, err := json.Marshal(map[string]string{"schema": ts.ReadFile(args[1])})
	ts.Check(err)
	address := ts.Getenv("OTTLA_REGISTRY_URL") + "/subjects/" + args[0] + "/versions"
	ts.Check(wait.Poll(context.Background(), wait.Limit, func() error {
		resp, err := http.Post(address, "application/json", bytes.NewReader(body))
		if err != nil {
			return err
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("registering the subject %s: %s", args[0], resp.Status)
		}
		return nil
	}))
}
