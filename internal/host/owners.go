package host

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/deleteduser"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

const (
	ownerKeyMechanism  = kadm.ScramSha256
	ownerKeyIterations = 4096 // the minimum; the password is random
	ownerKeyTimeout    = 30 * time.Second
	ownerKeyPoll       = 10 * time.Millisecond
)

var errSignature = errors.New("the signature does not match, so the record was changed after it had been signed")

// nodeOwners signs and verifies the owners of stored work; see worker.Owners, runner.Owners and docs/formats/connect.md.
//
// The key is the ServerKey of a SCRAM user whose password has been discarded. Unlike a topic, which a wildcard ACL
// would expose, such a credential cannot be read by clients, and changing it takes Alter on the cluster, which allows
// changing the ACLs anyway. Every node has it, controllers of every release store it, and backups encrypt it.
type nodeOwners struct {
	node     local.Node
	creating sync.Mutex
	// runsQueries is set if the SQL runner of this node needs owners.
	runsQueries atomic.Bool
	// runsConnectors is the same for the Connect worker.
	runsConnectors atomic.Bool
	// deletions is raised when a user may have been deleted.
	deletions wakeup.Signal
}

// describeChecks serves servicetopic.OwnersOperation.
func (o *nodeOwners) describeChecks(context.Context, operation.Caller, struct{}) (servicetopic.OwnerChecks, error) {
	return servicetopic.OwnerChecks{Connectors: o.runsConnectors.Load(), Queries: o.runsQueries.Load()}, nil
}

func (o *nodeOwners) ClientOptions(owner httpauth.Actor) []kgo.Opt {
	return assume(o.node, owner.Principal, owner.Address)
}

func (o *nodeOwners) Deletions() <-chan struct{} { return o.deletions }

// A claim is the parsed form of a signature, "KEY MAC[.DELETIONS] ADDRESS PRINCIPAL".
type claim struct {
	key, mac string
	// deletions is how often the owner's name had been deleted when it signed. It tells the users of one name apart.
	deletions int
	owner     string // "ADDRESS PRINCIPAL"
}

func parseClaim(signature string) (c claim) {
	var rest, count string
	c.key, rest, _ = strings.Cut(signature, " ")
	c.mac, c.owner, _ = strings.Cut(rest, " ")
	c.mac, count, _ = strings.Cut(c.mac, ".")
	c.deletions, _ = strconv.Atoi(count) // 0 without a count
	return c
}

func (c claim) String() string {
	if c.deletions > 0 {
		c.mac += "." + strconv.Itoa(c.deletions)
	}
	return c.key + " " + c.mac + " " + c.owner
}

// macOf covers the count too. Content is a JSON array, so the digits cannot be mistaken for its start.
func (c claim) macOf(key *record.UserScramCredentialRecord, content []byte) string {
	if c.deletions != 0 {
		content = append(strconv.AppendInt(nil, int64(c.deletions), 10), content...)
	}
	return ownerMAC(key, c.owner, content)
}

func (o *nodeOwners) IsDeleted(signature string) bool {
	c := parseClaim(signature)
	who, _, isValid := feature.ParseAssume([]byte(c.owner))
	return isValid && c.deletions < deleteduser.Deletions(o.node.Running.Image(), who.String())
}

func (o *nodeOwners) Sign(ctx context.Context, owner httpauth.Actor, content []byte) (string, error) {
	key, err := o.signingKey(ctx)
	if err != nil {
		return "", fmt.Errorf("cannot create the key that signs owners: %w", err)
	}
	c := claim{
		key:       key.Name,
		deletions: deleteduser.Deletions(o.node.Running.Image(), owner.Principal.String()),
		owner:     string(feature.FormatAssume(owner.Principal, owner.Address)),
	}
	c.mac = c.macOf(key, content)
	return c.String(), nil
}

func (o *nodeOwners) Verify(signature string, content []byte) (httpauth.Actor, error) {
	c := parseClaim(signature)
	who, host, isValid := feature.ParseAssume([]byte(c.owner))
	// A user knows the keys of their own password.
	if !isValid || !strings.HasPrefix(c.key, apply.OwnerKeyPrefix) {
		return httpauth.Actor{}, errSignature
	}
	key, exists := o.node.Running.Image().ScramUser(c.key, int8(ownerKeyMechanism))
	if !exists {
		return httpauth.Actor{}, fmt.Errorf("the cluster lacks the key of its signature, the SCRAM user %.100q, "+
			"which a standby cannot copy from its source", c.key)
	}
	if !hmac.Equal([]byte(c.mac), []byte(c.macOf(key, content))) {
		return httpauth.Actor{}, errSignature
	}
	if o.IsDeleted(signature) {
		return httpauth.Actor{}, fmt.Errorf("its owner %.200s %w", who, servicetopic.ErrOwnerDeleted)
	}
	address, err := netip.ParseAddr(host)
	return httpauth.Actor{Principal: who, Address: address}, err
}

func ownerMAC(key *record.UserScramCredentialRecord, owner string, content []byte) string {
	mac := hmac.New(sha256.New, key.ServerKey)
	fmt.Fprintf(mac, "ottla owner %d %s %s", len(owner), owner, content)
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// findKey returns any key of the cluster, or nil.
func (o *nodeOwners) findKey() *record.UserScramCredentialRecord {
	for user := range o.node.Running.Image().ScramUsers() {
		isKey := strings.HasPrefix(user.Name, apply.OwnerKeyPrefix) && !strings.Contains(user.Name, " ")
		if isKey && user.Mechanism == int8(ownerKeyMechanism) {
			return user
		}
	}
	return nil
}

// signingKey creates a key if the cluster has none. Its name is random, so that nodes which do that at the same time
// do not replace each other's keys.
func (o *nodeOwners) signingKey(ctx context.Context) (*record.UserScramCredentialRecord, error) {
	o.creating.Lock()
	defer o.creating.Unlock()
	if key := o.findKey(); key != nil {
		return key, nil
	}
	ctx, cancel := context.WithTimeout(ctx, ownerKeyTimeout)
	defer cancel()
	cl, err := kgo.NewClient(o.node.SelfOptions()...)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	altered, err := kadm.NewClient(cl).AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{
		User:       apply.OwnerKeyPrefix + strings.ToLower(rand.Text()[:10]),
		Mechanism:  ownerKeyMechanism,
		Iterations: ownerKeyIterations,
		Password:   rand.Text() + rand.Text(),
	}})
	if err := cmp.Or(err, altered.Error()); err != nil {
		return nil, err
	}
	for range retry.Every(ownerKeyPoll).Loop(ctx) {
		if key := o.findKey(); key != nil {
			return key, nil
		}
	}
	return nil, ctx.Err()
}
