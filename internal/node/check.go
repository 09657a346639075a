package node

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/kerberos"
	"ottla.dev/ottla/internal/sys/vfs"
)

// CheckFiles returns the errors in the keystores, truststores and keytabs that a node would read at
// startup, and in its initial users. It writes nothing and does not use the network.
func CheckFiles(fsys vfs.FS, s *config.Config) error {
	_, invalidUsers := initialUsers(s)
	errs := []error{invalidUsers}
	names := dialedListeners(s)
	for _, name := range names {
		if usesKerberos(s, name) {
			if _, err := kerberos.NewInitiator(kerberosConfig(fsys, s, name)); err != nil {
				errs = append(errs, fmt.Errorf("listener %s: %w", name, err))
			}
		}
	}
	for _, l := range s.Listeners() {
		if !slices.Contains(names, l.Name) {
			names = append(names, l.Name)
		}
		if config.UsesSASL(l.Protocol) {
			_, err := kerberosAcceptor(fsys, s, l.Name, nil)
			errs = append(errs, err)
		}
	}
	for _, name := range names {
		if config.UsesTLS(s.Protocol(name)) {
			if _, err := cert.Open(fsys, s, name); err != nil {
				errs = append(errs, fmt.Errorf("listener %s: %w", name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// dialedListeners returns the names of the other nodes' listeners that a node connects to.
func dialedListeners(s *config.Config) []string {
	if s.ReachesBrokers() {
		return []string{s.InterBroker(), s.Controllers()}
	}
	return []string{s.Controllers()}
}

// usesKerberos reports whether a node authenticates to a listener of other nodes with GSSAPI.
func usesKerberos(s *config.Config, listener string) bool {
	return config.UsesSASL(s.Protocol(listener)) && s.Mechanism(listener) == config.GSSAPI
}
