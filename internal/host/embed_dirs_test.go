package host

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/wait"
)

func (n *offeringNode) createNamespace(e embedded, name string) error {
	return n.rest(e, catalogName).Try(http.MethodPost, "/v1/namespaces", map[string][]string{"namespace": {name}}, nil)
}

func failsWith(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }

func TestFirstBrokerOfAClusterHasNoDefaultWarehouse(t *testing.T) {
	n := startOfferingNode(t, t.TempDir(), nil)
	e := n.offer(Properties{"default.replication.factor": "3"})
	if err := n.createNamespace(e, "db"); !failsWith(err, "expects several brokers") {
		t.Errorf("got %v", err)
	}
	expectState(t, e, condition.Idle, catalogName)
}

func TestRestoredCatalogKeepsItsWarehouseWithoutItsTopic(t *testing.T) {
	for name, restarts := range map[string]bool{"while it runs": false, "after a restart": true} {
		t.Run(name, func(t *testing.T) {
			n := startOfferingNode(t, t.TempDir(), nil)
			old := filepath.Join(n.dir, warehouseDir, "another-cluster-id")
			noError(t, os.MkdirAll(old, 0o755))
			e := n.offer(Properties{"ottla.iceberg.warehouse": "file://" + old})
			noError(t, n.createNamespace(e, "a"))
			noError(t, e.Close(t.Context()))
			e = n.offer(nil)
			noError(t, n.createNamespace(e, "b"))

			if restarts {
				noError(t, e.Close(t.Context()))
			}
			_, err := kadm.NewClient(n.kafka).DeleteTopic(t.Context(), model.IcebergTopic)
			noError(t, err)
			wait.Until(t, "the deletion", func() bool { return !slices.Contains(n.topics(), model.IcebergTopic) })
			if restarts {
				e = n.offer(nil)
			}
			wait.Until(t, "the loss", func() bool { return failsWith(n.createNamespace(e, "a"), "has lost records") })

			wait.For(t, "an empty catalog", func() error {
				noError(t, os.RemoveAll(filepath.Join(old, "_catalog", "checkpoint.json")))
				return n.createNamespace(e, "a")
			})
		})
	}
}

func TestDefaultDirectoryNeedsAPlaceThatLasts(t *testing.T) {
	for logDir, want := range map[string]string{
		"/proc":               "is a volume",
		"/proc/missing/ottla": "cannot be created",
	} {
		if _, err := os.Stat("/proc/self"); err != nil {
			t.Skip("needs /proc as a mount point")
		}
		s, _, err := config.Load(merged(config.Default(), Properties{"log.dirs": logDir}))
		noError(t, err)
		if _, err := usableBesideData(s, warehouseDir); !failsWith(err, want) {
			t.Errorf("with log.dirs=%s: got %v, want %q", logDir, err, want)
		}
	}
}

func TestConnectorsCannotUseTheClustersStore(t *testing.T) {
	n := startOfferingNode(t, t.TempDir(), nil)
	files := t.TempDir()
	access := protectedFiles(n.host).access(Properties{"ottla.connect.allowed.paths": files}, nil)
	object := filepath.Join(files, model.UUID{1}.String(), "backup", "object")
	_, err := access.Path(object)
	noError(t, err)

	store := []kadm.AlterConfig{{Name: string(config.OttlaTierURL), Value: new("file://" + files)}}
	_, err = kadm.NewClient(n.kafka).AlterBrokerConfigs(t.Context(), store)
	noError(t, err)
	wait.Until(t, "the denial", func() bool {
		_, err := access.Path(object)
		return failsWith(err, "backups")
	})
	_, err = access.Path(filepath.Join(files, "orders.jsonl"))
	noError(t, err)
}
