package health

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
)

func TestDoctorListsTheStoredOmissionsOfBackups(t *testing.T) {
	const (
		omit = "ottla.backup.omit"
		key  = "ottla.backup.key"
	)
	type configs = map[string]kadm.Config
	stored := func(value string) kadm.Config {
		return kadm.Config{Source: kmsg.ConfigSourceDynamicDefaultBrokerConfig, Value: &value}
	}
	inFile := kadm.Config{Source: kmsg.ConfigSourceStaticBrokerConfig, Value: new("secrets")}
	for name, c := range map[string]struct {
		configs configs
		want    int
	}{
		"stored":                 {configs{omit: stored("secrets")}, 1},
		"a key since then":       {configs{omit: stored("secrets"), key: inFile}, 0},
		"a key, and a warehouse": {configs{omit: stored("secrets,warehouse"), key: inFile}, 1},
		"in the properties":      {configs{omit: inFile}, 0},
		"unreadable configs":     {nil, 0},
	} {
		s := &admin.Cluster{Brokers: []admin.Broker{{Configs: c.configs}}}
		if found := backupOmissions(s); len(found) != c.want {
			t.Errorf("%s: got %+v, want %d problems", name, found, c.want)
		}
	}
}
