package worker_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
)

func TestExistingConnectorsKeepAnEarlierDefault(t *testing.T) {
	r := newRig(t)
	var modes sync.Map // has NAME=MODE for each task that has started
	release := func(mode string, earlier ...connect.EarlierDefault) *workertest.Worker {
		return workertest.Start(t, r.props, connect.Plugins{Connectors: []connect.Connector{{
			Class:           "Moded",
			Config:          connect.ConfigDef{{Name: "mode", Default: mode}, {Name: "local"}},
			EarlierDefaults: earlier,
			Source: func(ctx context.Context, env connect.Env, _ connect.SourceTask) error {
				modes.Store(env.Connector+"="+env.Config.String("mode"), true)
				<-ctx.Done()
				return nil
			},
		}}})
	}
	awaitMode := func(text string) {
		wait.Until(t, text, func() bool {
			_, ok := modes.Load(text)
			return ok
		})
	}
	config := props{"connector.class": "Moded"}
	old := release("lax")
	old.Put("running", config)
	old.Put("stopped", config)
	old.Do("PUT", "/connectors/stopped/stop", nil, nil)
	old.Put("stated", with(config, "mode", "own"))
	old.Put("local", with(config, "local", "true"))
	old.Stop()

	w := release("strict", connect.EarlierDefault{
		Version: 1, Property: "mode", Value: "lax", Risk: "it is lax",
		Applies: func(cfg connect.Config) bool { return !cfg.IsSet("local") },
	})
	for _, name := range []string{"running", "stopped"} {
		awaitBody(t, w.URL, "/connectors/"+name+"/config", `"mode":"lax"`)
		equal(t, w.Status(name).Connector.Details.EarlierDefaults, []string{"mode=lax, so it is lax"})
	}
	w.Do("PUT", "/connectors/stopped/config", with(config, "mode", "lax", "tasks.max", "2"), nil)
	equal(t, len(w.Status("stopped").Connector.Details.EarlierDefaults), 1)
	w.Put("chosen", with(config, "mode", "lax"))
	awaitMode("chosen=lax")
	equal(t, len(w.Status("chosen").Connector.Details.EarlierDefaults), 0)
	w.Put("new", config)
	for _, text := range []string{"new=strict", "local=strict", "stated=own", "running=lax"} {
		awaitMode(text)
	}

	// A worker of the earlier release can still store configs.
	old = release("lax")
	old.Put("late", config)
	old.Stop()
	awaitBody(t, w.URL, "/connectors/late/config", `"mode":"lax"`)
	modes.Range(func(text, _ any) bool {
		name, mode, _ := strings.Cut(fmt.Sprint(text), "=")
		if mode == "strict" && name != "new" && name != "local" {
			t.Errorf("%s has run with the new default", name)
		}
		return true
	})

	// The property is added only once.
	w.Put("running", config)
	awaitMode("running=strict")
}

func TestEarlierDefaultsWaitForAMissingSecret(t *testing.T) {
	r := newRig(t)
	release := func(earlier ...connect.EarlierDefault) *workertest.Worker {
		return workertest.Start(t, r.props, connect.Plugins{Connectors: []connect.Connector{{
			Class:           "Secret",
			Config:          connect.ConfigDef{{Name: "url", Type: connect.PropertyPassword}},
			EarlierDefaults: earlier,
			Source: func(ctx context.Context, _ connect.Env, _ connect.SourceTask) error {
				<-ctx.Done()
				return nil
			},
		}}})
	}
	path := filepath.Join(t.TempDir(), "secrets.properties")
	equal(t, os.WriteFile(path, []byte("url=postgres\n"), 0o600), nil)
	old := release()
	old.Put("source", props{"connector.class": "Secret", "url": "${file:" + path + ":url}"})
	old.Stop()

	equal(t, os.Rename(path, path+".away"), nil)
	w := release(connect.EarlierDefault{Version: 1, Property: "all", Value: "kept"}, connect.EarlierDefault{
		Version: 1, Property: "some", Value: "kept",
		Applies: func(cfg connect.Config) bool { return cfg.String("url") == "postgres" },
	})
	awaitBody(t, w.URL, "/connectors/source/status", "FAILED")
	equal(t, os.Rename(path+".away", path), nil)
	w.Do("POST", "/connectors/source/restart", nil, nil)
	awaitBody(t, w.URL, "/connectors/source/config", `"some":"kept"`)
}
