package health

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/backupop"
)

func TestMissingBackupKey(t *testing.T) {
	type configs = map[string]kadm.Config
	withKey := configs{"ottla.backup.key": {Source: kmsg.ConfigSourceStaticBrokerConfig}}
	for name, c := range map[string]struct {
		configs configs
		secrets string
		want    int
	}{
		"removed since the last backup": {configs{}, backupop.SecretsEncrypted, 1},
		"never set":                     {configs{}, backupop.SecretsLeftOut, 1},
		"set since the last backup":     {withKey, backupop.SecretsLeftOut, 0},
		"no secrets":                    {configs{}, backupop.SecretsNone, 0},
		"unreadable configs":            {nil, backupop.SecretsEncrypted, 0},
	} {
		s := &admin.Cluster{Brokers: []admin.Broker{{Configs: c.configs}}}
		if found := missingBackupKey(s, &backupop.Point{Secrets: c.secrets}); len(found) != c.want {
			t.Errorf("%s: got %+v, want %d problems", name, found, c.want)
		}
	}
}
