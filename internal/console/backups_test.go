package console_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/console/web"
)

func TestBackupsPage(t *testing.T) {
	s := newShop(t)
	s.Get("/backups").Has("No object store", "config set cluster ottla.tier.url=").Lacks("Back up now")

	store := "file://" + t.TempDir()
	change := []kadm.AlterConfig{{Name: "ottla.tier.url", Value: &store}}
	_, err := s.Kadm.AlterBrokerConfigs(t.Context(), change)
	s.must(err)
	s.Await("/backups", "No backups yet", "Last backup none", "Schedule none")
	s.Get("/backups/start").Has("ottla backup").Confirm("").Has("Started the backup.")
	s.Await("/backups", "000001-", "ottla restore "+store+" --verify").Lacks("Last backup none", "failed")

	s.open(web.Config{ReadOnly: true})
	s.Post("/backups/start").Has("read-only")
}
