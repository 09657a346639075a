package kerberos

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	krbconfig "github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/credentials"
	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"

	"ottla.dev/ottla/internal/sys/vfs"
)

// ticketRefresh is the age at which a service ticket is replaced. It is below the clock skew that
// servers allow after a ticket's expiry.
const ticketRefresh = time.Minute

// Initiator authenticates one principal to brokers.
type Initiator struct {
	cfg     Config
	service string

	mu      sync.Mutex         // held during requests to the KDC
	tickets map[string]*ticket // by host
}

// ticket is a service ticket with its session key and its owner.
type ticket struct {
	messages.Ticket
	key     types.EncryptionKey
	client  types.PrincipalName
	realm   string
	checked time.Time // the last request for a replacement
}

// NewInitiator checks that the credentials can be read. It does not contact the KDC.
func NewInitiator(cfg Config) (*Initiator, error) {
	own := cfg.Options["serviceName"]
	if own != "" && cfg.Service != "" && own != cfg.Service {
		return nil, fmt.Errorf(
			"conflicting Kerberos service names: serviceName is %s in the JAAS configuration, but sasl.kerberos.service.name is %s",
			own, cfg.Service)
	}
	i := &Initiator{cfg: cfg, service: cmp.Or(own, cfg.Service, "kafka"), tickets: make(map[string]*ticket)}
	if _, err := i.login(); err != nil {
		return nil, err
	}
	return i, nil
}

// login reads the credentials, which may have been renewed since the last call. As in Java, a usable
// ticket cache takes precedence over a keytab.
func (i *Initiator) login() (*client.Client, error) {
	conf, err := i.cfg.realms()
	if err != nil {
		return nil, err
	}
	hasKeytab := i.cfg.Options["keyTab"] != ""
	if !hasKeytab || strings.EqualFold(i.cfg.Options["useTicketCache"], "true") {
		if cl, err := i.fromCache(conf); err == nil || !hasKeytab {
			return cl, err
		}
	}
	name, realm, err := i.cfg.principal(conf)
	if err != nil {
		return nil, err
	}
	kt, err := i.cfg.keytab(name, realm)
	if err != nil {
		return nil, err
	}
	requestKeytabTypes(conf, kt, name, realm)
	return client.NewWithKeytab(name, realm, kt, conf, client.DisablePAFXFAST(true)), nil
}

// requestKeytabTypes makes a login request only the encryption types that a principal's keytab has.
func requestKeytabTypes(conf *krbconfig.Config, kt *keytab.Keytab, name, realm string) {
	var ids []int32
	for _, e := range kt.Entries {
		own := e.Principal.Realm == realm && strings.Join(e.Principal.Components, "/") == name
		if id := e.Key.KeyType; own && checkEncryption(id) == nil && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	conf.LibDefaults.DefaultTktEnctypeIDs = ids
	conf.LibDefaults.DefaultTGSEnctypeIDs = slices.Concat(ids, conf.LibDefaults.DefaultTGSEnctypeIDs)
}

// fromCache logs in with the ticket cache that kinit wrote.
func (i *Initiator) fromCache(conf *krbconfig.Config) (cl *client.Client, err error) {
	path := cmp.Or(i.cfg.Options["ticketCache"], os.Getenv("KRB5CCNAME"), fmt.Sprintf("/tmp/krb5cc_%d", os.Getuid()))
	data, err := vfs.ReadFile(i.cfg.FS, strings.TrimPrefix(path, "FILE:"), maxFile)
	if err != nil {
		return nil, fmt.Errorf(
			"no Kerberos credentials: %w; set the options keyTab and principal, or run kinit with a FILE: ticket cache",
			err)
	}
	defer recoverMalformed(&err)
	cache := new(credentials.CCache)
	if err := cache.Unmarshal(data); err != nil {
		return nil, fmt.Errorf("%s is not a valid ticket cache", path)
	}
	owner := cache.GetClientPrincipalName().PrincipalNameString()
	if want := i.cfg.Options["principal"]; want != "" && want != owner && want != owner+"@"+cache.GetClientRealm() {
		return nil, fmt.Errorf("ticket cache %s belongs to %s, not to %s", path, owner, want)
	}
	if !slices.ContainsFunc(cache.GetEntries(), func(c *credentials.Credential) bool {
		return time.Now().Before(c.EndTime)
	}) {
		return nil, fmt.Errorf("the tickets in %s have expired; run kinit", path)
	}
	return client.NewFromCCache(cache, conf, client.DisablePAFXFAST(true))
}

// ticket returns a service ticket for a host. While the KDC is unavailable, it returns the previous
// one, which is usually valid for hours.
func (i *Initiator) ticket(ctx context.Context, host string) (*ticket, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	t := i.tickets[host]
	if t != nil && time.Since(t.checked) < ticketRefresh {
		return t, nil
	}
	fresh, err := i.request(ctx, host)
	if t = cmp.Or(fresh, t); t == nil {
		return nil, err
	}
	t.checked = time.Now()
	i.tickets[host] = t
	return t, nil
}

// request obtains a ticket for the service on a host, under the host's name or its canonical name.
func (i *Initiator) request(ctx context.Context, host string) (t *ticket, err error) {
	defer recoverMalformed(&err)
	cl, err := i.login()
	if err != nil {
		return nil, err
	}
	defer cl.Destroy() // ends the library's renewal goroutine
	t = &ticket{client: cl.Credentials.CName(), realm: cl.Credentials.Domain()}
	name := i.service + "/" + strings.ToLower(host)
	if t.Ticket, t.key, err = cl.GetServiceTicket(name); err == nil {
		return t, nil
	}
	err = fmt.Errorf("requesting a Kerberos ticket for %s as %s@%s: %w",
		name, t.client.PrincipalNameString(), t.realm, err)
	if other := canonicalName(ctx, host); other != "" {
		var again error
		if t.Ticket, t.key, again = cl.GetServiceTicket(i.service + "/" + other); again == nil {
			return t, nil
		}
	}
	return nil, err
}

// canonicalName returns the name of an IP address or the full name of a short one, or "". Like Java,
// it does not follow an alias to an unrelated name.
func canonicalName(ctx context.Context, host string) string {
	name := ""
	if net.ParseIP(host) != nil {
		if names, _ := net.DefaultResolver.LookupAddr(ctx, host); len(names) > 0 {
			name = names[0]
		}
	} else if full, _ := net.DefaultResolver.LookupCNAME(ctx, host); strings.HasPrefix(full, host+".") &&
		full != host+"." {
		name = full
	}
	return strings.ToLower(strings.TrimSuffix(name, "."))
}

// Client is the client side of one exchange, with mutual authentication.
type Client struct {
	ticket  *ticket
	auth    types.Authenticator
	step    int
	session session
}

// Begin obtains a ticket for the broker on a host and starts an exchange.
func (i *Initiator) Begin(ctx context.Context, host string) (*Client, error) {
	t, err := i.ticket(ctx, host)
	if err != nil {
		return nil, err
	}
	return &Client{ticket: t}, checkEncryption(t.key.KeyType)
}

// Next takes the server's message, which is nil on the first call, and returns the next message to
// send. done means that authentication succeeded and there is nothing more to send.
func (c *Client) Next(challenge []byte) (msg []byte, done bool, err error) {
	defer recoverMalformed(&err)
	switch c.step++; c.step {
	case 1:
		msg, err = c.request()
	case 2:
		msg = []byte{}
		err = c.verifyReply(challenge)
	case 3:
		var offer []byte
		if offer, err = c.session.unwrap(challenge); err != nil {
			return nil, false, err
		}
		if len(offer) != len(noSecurityLayer) || offer[0]&noSecurityLayer[0] == 0 {
			return nil, false, errors.New("the server requires a SASL security layer, which is not supported")
		}
		msg, err = c.session.wrap([]byte(noSecurityLayer))
	default:
		done = true
	}
	return msg, done, err
}

// request returns the token with the AP-REQ.
func (c *Client) request() (token []byte, err error) {
	if c.auth, err = types.NewAuthenticator(c.ticket.realm, c.ticket.client); err != nil {
		return nil, err
	}
	sum := make([]byte, checksumSize)
	binary.LittleEndian.PutUint32(sum, 16) // the length of the channel bindings, which are zero
	binary.LittleEndian.PutUint32(sum[20:], flagMutual|flagIntegrity)
	c.auth.Cksum = types.Checksum{CksumType: checksumGSSAPI, Checksum: sum}
	c.auth.SeqNumber = newSequence()
	c.session = session{key: c.ticket.key, sequence: uint64(c.auth.SeqNumber)}
	req, err := messages.NewAPReq(c.ticket.Ticket, c.ticket.key, c.auth)
	if err != nil {
		return nil, err
	}
	types.SetFlag(&req.APOptions, flags.APOptionMutualRequired)
	message, err := req.Marshal()
	if err != nil {
		return nil, err
	}
	return contextToken(tokenAPReq, message)
}

// verifyReply checks that the server could decrypt the ticket.
func (c *Client) verifyReply(token []byte) error {
	message, err := contextMessage(tokenAPRep, token)
	if err != nil {
		return err
	}
	var rep messages.APRep
	if err := rep.Unmarshal(message); err != nil {
		return err
	}
	var part messages.EncAPRepPart
	plain, err := crypto.DecryptEncPart(rep.EncPart, c.ticket.key, keyusage.AP_REP_ENCPART)
	if err != nil || part.Unmarshal(plain) != nil || part.CTime.Unix() != c.auth.CTime.Unix() ||
		part.Cusec != c.auth.Cusec {
		return errors.New("mutual authentication failed: the server did not prove that it has the service's key")
	}
	if len(part.Subkey.KeyValue) > 0 {
		c.session.key = part.Subkey
		c.session.flags = acceptorSubkey
	}
	return nil
}
