package restore

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/tier/point"
)

// documentedReference is the value of ottla.backup.key in the manual.
const documentedReference = "${env:BACKUP_KEY}"

// Key returns the passphrase that decrypts the secrets of a restore point, or "". Normally that is the value of
// ottla.backup.key.
//
// But with ottla.backup.key=${env:BACKUP_KEY} and no declared config provider, some stored points were encrypted with
// the literal text of the reference. Such points must stay restorable, also after the user has corrected the config. So
// Key first tries the texts of references. If one of them opens the point, Key returns it and sets exposed, because
// that key is easy to guess.
func (r *Request) Key(p *point.Point) (key string, exposed bool) {
	candidates := []string{r.WrittenKey, r.Settings.String(config.OttlaBackupKey), documentedReference}
	slices.Sort(candidates)
	// Duplicates are skipped, because each key derivation is slow by design.
	for _, text := range slices.Compact(candidates) {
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
