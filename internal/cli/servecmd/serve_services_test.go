package servecmd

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
		src                 SettingsSource
		offers, defaultHTTP bool
	}{
		"no file":     {SettingsSource{services: true}, true, true},
		"core build":  {SettingsSource{}, false, true},
		"--env":       {SettingsSource{services: true, Env: true}, false, true},
		"turned off":  {SettingsSource{services: true, set: set("ottla.services.enable=false")}, false, true},
		"HTTP is set": {SettingsSource{services: true, set: set("ottla.http.listener=127.0.0.1:8080")}, true, false},
		"a file":      {SettingsSource{services: true, File: file}, false, false},
		"turned on":   {SettingsSource{services: true, File: file, set: set("ottla.services.enable=true")}, true, true},
	} {
		s, err := c.src.Load(slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if offers := s.Bool(config.OttlaServicesEnable); offers != c.offers || c.src.defaultHTTP != c.defaultHTTP {
			t.Errorf("%s: offers services: %v, default HTTP listener: %v", name, offers, c.src.defaultHTTP)
		}
	}
}
