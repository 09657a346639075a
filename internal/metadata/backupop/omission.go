package backupop

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// A backup that lacks something is noticed only at the restore. So a cluster writes such a backup only if
// ottla.backup.omit names what it lacks. This file has the values of that property, and the message that demands them.

// An Omission is something that a backup can lack.
type Omission string

// The values of ottla.backup.omit.
const (
	// OmitSecrets is for a cluster that has passwords or tokens, and no ottla.backup.key to encrypt them.
	OmitSecrets Omission = "secrets"
	// OmitWarehouse is for an Iceberg warehouse in a directory, which is lost with its machine. A bucket is not.
	OmitWarehouse Omission = "warehouse"
)

// Omissions returns all omissions.
func Omissions() []Omission { return []Omission{OmitSecrets, OmitWarehouse} }

// Feature is registered by a broker whose properties have the omission among their UnstatedOmissions.
func (o Omission) Feature() string { return "ottla.backup.omits." + string(o) }

// UnstatedOmissions returns what backups would lack under a broker's settings if the cluster had it, unless
// ottla.backup.omit names it.
func UnstatedOmissions(s *config.Config) []Omission {
	key, _ := s.BackupKey() // an unresolved reference is no key
	warehouse := strings.ToLower(strings.TrimSpace(s.String(config.OttlaIcebergWarehouse)))
	// A node that offers the services has a default warehouse beside its data.
	isDefaultWarehouse := warehouse == "" && s.Bool(config.OttlaServicesEnable)
	lacks := map[Omission]bool{
		OmitSecrets:   key == "",
		OmitWarehouse: isDefaultWarehouse || strings.HasPrefix(warehouse, "file:"),
	}
	return slices.DeleteFunc(Omissions(), func(o Omission) bool {
		return !lacks[o] || slices.Contains(s.List(config.OttlaBackupOmit), string(o))
	})
}

// Incomplete is the error of backups that would lack something which the user has not stated.
type Incomplete struct {
	Unstated []Omission
	Stated   []string // the current value of ottla.backup.omit
}

// Value returns the value of ottla.backup.omit that accepts all omissions.
func (e Incomplete) Value() string {
	all := slices.Clone(e.Stated)
	for _, o := range e.Unstated {
		all = append(all, string(o))
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), ",")
}

// Cause describes what the backups lack.
func (e Incomplete) Cause() string {
	texts := map[Omission]string{
		OmitSecrets:   "the passwords of users and connectors, because the brokers have no ottla.backup.key",
		OmitWarehouse: "the files of the Iceberg tables, which are in a directory (ottla.iceberg.warehouse)",
	}
	var lacking []string
	for _, o := range e.Unstated {
		lacking = append(lacking, texts[o])
	}
	return "backups lack " + strings.Join(lacking, ", and ")
}

// Remedies returns the steps that preserve what the backups lack.
func (e Incomplete) Remedies() string {
	texts := map[Omission]string{
		OmitSecrets:   "give all brokers the same ottla.backup.key in their properties",
		OmitWarehouse: "back up the warehouse yourself",
	}
	var steps []string
	for _, o := range e.Unstated {
		steps = append(steps, texts[o])
	}
	return strings.Join(steps, ", and ")
}

// Fix returns the Remedies, and the command that accepts the backups.
func (e Incomplete) Fix() string {
	return fmt.Sprintf("%s; accept what stays out of the backups with %s",
		e.Remedies(), finding.Ottla("config set cluster %s=%s", config.OttlaBackupOmit, e.Value()))
}

func (e Incomplete) Error() string { return e.Cause() + "; " + e.Fix() }
