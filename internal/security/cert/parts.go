package cert

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
)

const (
	// A certificate is reported during the last fifth of its lifetime, and for at most three weeks. A fixed
	// time would report a short-lived certificate always, although it is renewed on schedule.
	warningShare   = 5
	longestWarning = 21 * 24 * time.Hour

	// maxChosenCAs is the size above which a truststore is taken for a bundle of public CAs. Some of those
	// have always expired, and no client uses them.
	maxChosenCAs = 10
	// maxChain ends the search for issuers among CAs that have signed each other.
	maxChain = 8
)

const (
	fixRenew  = "replace the certificate; the listener loads the new one without a restart"
	fixClock  = "check the node's clock, or install a certificate that is already valid"
	fixReload = "correct the file or the property"
	fixPeers  = "install a certificate for this node's advertised host, from a CA that is in every node's truststore"
	fixTrust  = "add the issuer to this node's truststore; if that CA is retired, replace the certificate instead"
)

func fixCA() string {
	return fmt.Sprintf("add the CA's successor, and remove this certificate once nothing depends on it; "+
		"for a cluster from %s, start with %s", finding.Ottla("init DIR"), finding.Ottla("init DIR --replace-ca trust"))
}

// stored is a certificate with the file or property that holds it.
type stored struct {
	*x509.Certificate
	source  string
	trusted bool // it is in the truststore
}

// Parts returns the state of the certificates that connections depend on: those that the listener presents, their
// issuers, and the CAs of its clients. It never waits long for I/O.
func (s *Store) Parts(now time.Time) []condition.Part { return s.PartsFor(Peers{}, now) }

// PartsFor is Parts for a listener between nodes. It also verifies the certificates as the peers would: those in use,
// and those that a restart would load.
func (s *Store) PartsFor(peers Peers, now time.Time) (parts []condition.Part) {
	s.catchUp()
	m := s.current.Load()
	var listed []*x509.Certificate
	add := func(c stored, required bool) {
		if !slices.ContainsFunc(listed, c.Equal) {
			listed = append(listed, c.Certificate)
			parts = append(parts, c.part(now, required))
		}
	}

	for _, chain := range m.presented {
		add(chain[0], true)
		for depth, issuer := range issuers(chain[0], slices.Concat(m.trusted, chain[1:]), now) {
			// Clients can have another path to a root than the upper end of the chain.
			add(issuer, depth == 0 || issuer.trusted)
		}
	}
	if m.server.ClientAuth != tls.NoClientCert || len(m.presented) == 0 {
		anyValid := slices.ContainsFunc(m.trusted, func(c stored) bool { return c.validAt(now) })
		for _, ca := range currentCAs(m.trusted, now) {
			add(ca, !anyValid)
		}
	}

	failure := s.failure.Load()
	if r := s.rejectionBy(peers, m, now); r != nil {
		at := slices.IndexFunc(parts, func(p condition.Part) bool { return p.State == condition.Failed })
		if at < 0 { // no period of validity explains it
			at = max(0, slices.IndexFunc(listed, r.leaf.Equal))
			parts[at] = withRejection(parts[at], r)
		}
		parts[at].BlocksStart = r.isCertain() && failure == nil // after a failure, a start loads other files
	}
	if failure != nil && len(parts) > 0 {
		parts[0] = withReloadFailure(parts[0], *failure)
		parts[0].BlocksStart = s.blocksStart(*failure, peers, now)
	}
	return parts
}

// blocksStart reports whether the files that a reload has failed on would keep the node from rejoining its cluster.
func (s *Store) blocksStart(failure error, peers Peers, now time.Time) bool {
	if changed, ok := errors.AsType[ownerError](failure); ok { // a start has no previous certificate to compare with
		return s.rejectionBy(peers, changed.next, now).isCertain()
	}
	return true
}

func withRejection(p condition.Part, r *rejection) condition.Part {
	p.State = condition.Failed
	p.PublicCause = "other nodes will reject it on new connections"
	p.Fix = fixPeers
	switch {
	case r.lostCA:
		p.PublicCause = "its CA is no longer in this node's truststore, so new connections between nodes will fail"
		p.Fix = fixTrust
	case r.doubtful:
		p.State = condition.Degraded
		p.PublicCause = "nodes with the same truststore as this one reject it"
		p.Fix = fixTrust
	}
	p.Cause = fmt.Sprintf("%s: %v (%s)", p.PublicCause, r.err, p.Detail)
	if r.truststore != "" && errors.As(r.err, new(x509.UnknownAuthorityError)) {
		p.Cause += fmt.Sprintf("; the truststore %s lacks its issuer %s", r.truststore, r.leaf.Issuer)
	}
	return p
}

func withReloadFailure(p condition.Part, err error) condition.Part {
	cause := "its keystore or truststore cannot be reloaded, so the previous one stays in use"
	if p.State == condition.Working {
		p.State = condition.Degraded
	} else {
		cause = "; " + cause
	}
	p.PublicCause += cause
	p.Cause += cause + ": " + err.Error()
	p.Fix = fixReload
	return p
}

// part judges a certificate by its period of validity. One that is not required is at worst degraded.
func (c stored) part(now time.Time, required bool) condition.Part {
	until := c.NotAfter.UTC().Format(time.RFC3339)
	p := condition.Part{
		Kind:   condition.Certificate,
		Name:   c.name(),
		State:  condition.Degraded,
		Detail: fmt.Sprintf("in %s, valid until %s", c.source, until),
		Fix:    fixRenew,
	}
	if c.trusted {
		p.Fix = fixCA()
	}
	warning := min(c.NotAfter.Sub(c.NotBefore)/warningShare, longestWarning)
	switch {
	case now.After(c.NotAfter):
		p.PublicCause = "expired at " + until
	case now.Before(c.NotBefore):
		p.PublicCause = "not valid before " + c.NotBefore.UTC().Format(time.RFC3339)
		p.Fix = fixClock
	case c.NotAfter.Sub(now) < warning:
		p.PublicCause = "expires at " + until
	default:
		p.State = condition.Working
		p.Fix = ""
		return p
	}
	p.Cause = fmt.Sprintf("%s (in %s)", p.PublicCause, c.source)
	if required && !c.validAt(now) {
		p.State = condition.Failed
	}
	return p
}

// name returns the subject, which may be empty if there are alternative names.
func (c stored) name() string {
	if subject := c.Subject.String(); subject != "" {
		return subject
	}
	return cmp.Or(append(alternatives(c.Certificate), "without a name")...)
}

func (c stored) validAt(now time.Time) bool {
	return !now.Before(c.NotBefore) && !now.After(c.NotAfter)
}

// outlasts reports whether c is of more use than other: it is valid and other is not, or it expires later.
func (c stored) outlasts(other stored, now time.Time) bool {
	if c.validAt(now) != other.validAt(now) {
		return c.validAt(now)
	}
	return c.NotAfter.After(other.NotAfter)
}

// issued reports whether the names and key IDs make c an issuer of child. It verifies no signature.
func (c stored) issued(child stored) bool {
	hasKeyIDs := len(c.SubjectKeyId) > 0 && len(child.AuthorityKeyId) > 0
	if hasKeyIDs && !bytes.Equal(c.SubjectKeyId, child.AuthorityKeyId) {
		return false
	}
	return bytes.Equal(c.RawSubject, child.RawIssuer)
}

// issuers returns the path from a certificate's issuer towards a root, with the candidate that lasts longest at each
// step.
func issuers(c stored, candidates []stored, now time.Time) (path []stored) {
	for len(path) < maxChain && !c.trusted && !c.issued(c) {
		var best stored
		for _, candidate := range candidates {
			if candidate.issued(c) && (best.Certificate == nil || candidate.outlasts(best, now)) {
				best = candidate
			}
		}
		if best.Certificate == nil {
			break
		}
		path = append(path, best)
		c = best
	}
	return path
}

// currentCAs returns the CAs of a truststore that have no successor in it. For a bundle, it returns only the one that
// lasts longest.
func currentCAs(trusted []stored, now time.Time) []stored {
	isBundle := len(trusted) > maxChosenCAs
	return slices.DeleteFunc(slices.Clone(trusted), func(ca stored) bool {
		return slices.ContainsFunc(trusted, func(other stored) bool {
			return (isBundle || bytes.Equal(other.RawSubject, ca.RawSubject)) && other.outlasts(ca, now)
		})
	})
}

// presentedChains returns the parsed chains that a listener uses as a server or as a client.
func presentedChains(chains []tls.Certificate, source string) (presented [][]stored) {
	asServer := preferring(chains, x509.ExtKeyUsageServerAuth)
	asClient := preferring(chains, x509.ExtKeyUsageClientAuth)
	for _, chain := range chains {
		same := func(c tls.Certificate) bool { return c.Leaf == chain.Leaf }
		// Without any chain for clients, preferring returns all, also those that a newer one has replaced.
		usedAsClient := len(asClient) < len(chains) && slices.ContainsFunc(asClient, same)
		if !usedAsClient && !slices.ContainsFunc(asServer, same) {
			continue
		}
		parsed := []stored{{Certificate: chain.Leaf, source: source}}
		for _, der := range chain.Certificate[1:] {
			if c, err := x509.ParseCertificate(der); err == nil {
				parsed = append(parsed, stored{Certificate: c, source: source})
			}
		}
		presented = append(presented, parsed)
	}
	return presented
}
