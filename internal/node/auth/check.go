package auth

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/kerberos"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Check loads the certificates and logins of a node that does not run, as Set.Load would. The error means that the node
// would not start, or that the other nodes would reject it.
func Check(fsys vfs.FS, s *config.Config, now time.Time) (warnings []string, _ error) {
	var errs []error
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
			_, err := newSASLServer(fsys, sasl.Config{Listener: l.Name, Settings: s, Users: new(api.Users)}, nil)
			errs = append(errs, err)
		}
	}
	certificates := certificateCheck{settings: s, now: now}
	for _, name := range names {
		if config.UsesTLS(s.Protocol(name)) {
			certificates.checkListener(fsys, name)
		}
	}
	return certificates.warnings(), errors.Join(append(errs, certificates.err())...)
}
