package restore

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/tier/point"
)

// documentedReference is the value of ottla.backup.key in the manual.
const documentedReference = "${env:BACKUP_KEY}"

// Key returns the passphrase with which to open a point, or "". Earlier releases took the text of a reference to an
// undeclared config provider as the key. If such a text opens the point, Key returns it, and exposed is set.
func (r *Request) Key(p *point.Point) (key string, exposed bool) {
	candidates := []string{r.WrittenKey, r.Settings.String(config.OttlaBackupKey), documentedReference}
	slices.Sort(candidates)
	for _, text := range slices.Compact(candidates) { // each attempt is slow by design
		if !config.IsUnresolvedKey(text) {
			continue
		}
		if reader, err := point.NewReader(r.Store, p, text); err == nil && reader.Unsealed() {
			return text, true
		}
	}
	key, _ = r.Settings.BackupKey() // an unresolved reference is no key
	return key, false
}
