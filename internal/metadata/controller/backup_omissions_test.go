package controller

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/storemark"
)

func TestAnUpgradeStatesWhatItsBackupsOmit(t *testing.T) {
	keyless := backupop.OmitSecrets.Feature()
	for name, c := range map[string]struct {
		features []string // a broker without ClusterStore has a store in its properties
		hasUser  bool
		want     string
	}{
		"a user, and no key": {[]string{keyless}, true, "secrets"},
		"a key":              {nil, true, ""},
		"nothing to omit":    {[]string{keyless, backupop.OmitWarehouse.Feature()}, false, ""},
		"no store":           {[]string{keyless, feature.ClusterStore}, true, ""},
	} {
		w := upgradedWorld(t, Config{})
		w.registerWith("1", append(c.features, defaults.Feature)...)
		if c.hasUser {
			user := &record.UserScramCredentialRecord{Name: "alice", Mechanism: 1}
			if err := w.commit(Result{Records: []record.Metadata{user}}); err != nil {
				t.Fatal(err)
			}
		}
		w.checkDefaults()
		if got := w.img.Config(image.ConfigResource{Type: image.BrokerConfig})["ottla.backup.omit"]; got != c.want {
			t.Errorf("%s: the upgrade states %q, want %q", name, got, c.want)
		}
		if got := storemark.Of(w.img); got.Inherited == (name == "no store") {
			t.Errorf("%s: the upgrade records the store as %+v", name, got)
		}
	}
}
