package worker_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

func TestAFileSourceUsesTransactionsWhereItMay(t *testing.T) {
	for name, c := range map[string]struct {
		worker, config props
		acl            *kadm.ACLBuilder
		transactional  bool
	}{
		"by default":  {transactional: true},
		"disabled":    {worker: props{"exactly.once.source.support": "disabled"}},
		"stated acks": {config: props{"producer.override.acks": "1"}},
		"denied ID":   {acl: kadm.NewACLs().TransactionalIDs("g-c-0")},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRigWithACLs(t)
			if c.acl != nil {
				r.deny(c.acl)
			}
			dir := t.TempDir()
			path := filepath.Join(dir, "in")
			equal(t, os.WriteFile(path, []byte("a\n"), 0o600), nil)
			settings := with(r.props)
			for name, value := range c.worker {
				settings[name] = value
			}
			w := workertest.Start(t, settings, r.plugins(), func(cfg *worker.Config) {
				cfg.Access = worker.Access{Paths: []string{dir}}
			})
			config := props{"connector.class": "FileStreamSource", "file": path, "topic": "out"}
			for name, value := range c.config {
				config[name] = value
			}
			w.Put("c", config)
			record := testbed.Consume(t, r.bootstrap, "out", 1)[0]
			equal(t, record.Attrs.IsTransactional(), c.transactional)
			awaitBody(t, w.URL, "/connectors/c/offsets", `"position":2`)
			equal(t, strings.Contains(w.Log(), "writing without transactions"), c.acl != nil)
		})
	}
}
