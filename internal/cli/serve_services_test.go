package cli

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
)

func TestOnlyAPlainServeOffersServicesByDefault(t *testing.T) {
	file := filepath.Join(t.TempDir(), "server.properties")
	text := "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n" +
		"listeners=PLAINTEXT://localhost:1,CONTROLLER://localhost:2\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	set := func(property string) []string { return []string{property} }
	for name, c := range map[string]struct {
		src                 settingsSource
		offers, defaultHTTP bool
	}{
		"no file":     {settingsSource{services: true}, true, true},
		"core build":  {settingsSource{}, false, true},
		"--env":       {settingsSource{services: true, env: true}, false, true},
		"turned off":  {settingsSource{services: true, set: set("ottla.services.enable=false")}, false, true},
		"HTTP is set": {settingsSource{services: true, set: set("ottla.http.listener=127.0.0.1:8080")}, true, false},
		"a file":      {settingsSource{services: true, file: file}, false, false},
		"turned on":   {settingsSource{services: true, file: file, set: set("ottla.services.enable=true")}, true, true},
	} {
		s, err := c.src.load(slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if offers := s.Bool(config.OttlaServicesEnable); offers != c.offers || c.src.defaultHTTP != c.defaultHTTP {
			t.Errorf("%s: offers services: %v, default HTTP listener: %v", name, offers, c.src.defaultHTTP)
		}
	}
}
