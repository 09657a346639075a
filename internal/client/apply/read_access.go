package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/kafka/config"
)

// parallelLogins is how many passwords are compared or written at a time.
const parallelLogins = 8

// OwnerKeyPrefix starts the names of the SCRAM users whose credentials nodes use as keys, to sign the owners of
// connectors. They are neither exported nor pruned, because they have no password and connectors stop without them.
const OwnerKeyPrefix = "ottla-owner-key-"

// scramNumbers maps the names of the mechanisms to their numbers in the protocol.
func scramNumbers() map[string]int8 {
	return map[string]int8{config.ScramSHA256: 1, config.ScramSHA512: 2}
}

func (r *reader) readUsers(ctx context.Context) error {
	resp, err := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest().RequestWith(ctx, r.via(r.broker))
	if err != nil {
		return err
	}
	if err := admin.ResponseError(resp.ErrorCode, resp.ErrorMessage); err != nil {
		return err
	}
	for _, result := range resp.Results {
		err := admin.ResponseError(result.ErrorCode, result.ErrorMessage)
		if err != nil && !errors.Is(err, kerr.ResourceNotFound) {
			return fmt.Errorf("user %s: %w", result.User, err)
		}
		mechanisms := map[string]int32{}
		for _, info := range result.CredentialInfos {
			for name, number := range scramNumbers() {
				if number == info.Mechanism {
					mechanisms[name] = info.Iterations
				}
			}
		}
		if len(mechanisms) > 0 && !strings.HasPrefix(result.User, OwnerKeyPrefix) {
			r.have.Users[result.User] = manifest.User{Mechanisms: mechanisms}
		}
	}
	return r.comparePasswords(ctx)
}

// comparePasswords logs in with each wanted password, because no request returns a credential.
func (r *reader) comparePasswords(ctx context.Context) error {
	if r.ConnectAs == nil {
		return nil
	}
	var mu sync.Mutex // guards r.have.Passwords
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelLogins)
	for name, user := range r.want.Users {
		for mechanism := range user.Mechanisms {
			if user.Password == "" || r.have.Users[name].Mechanisms[mechanism] == 0 {
				continue
			}
			credential := plan.Credential{User: name, Mechanism: mechanism}
			group.Go(func() error {
				err := r.logIn(ctx, credential, user.Password)
				if errors.Is(err, kerr.UnsupportedSaslMechanism) {
					return nil
				}
				if err != nil && !errors.Is(err, kerr.SaslAuthenticationFailed) {
					return fmt.Errorf("comparing the password of user %s: %w", name, err)
				}
				mu.Lock()
				defer mu.Unlock()
				r.have.Passwords[credential] = err == nil
				return nil
			})
		}
	}
	return group.Wait()
}

func (r *reader) logIn(ctx context.Context, credential plan.Credential, password string) error {
	auth := scram.Auth{User: credential.User, Pass: password}
	mechanism := auth.AsSha512Mechanism()
	if credential.Mechanism == config.ScramSHA256 {
		mechanism = auth.AsSha256Mechanism()
	}
	client, err := r.ConnectAs(mechanism)
	if err != nil {
		return err
	}
	defer client.Close()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // needs no right
	_, err = req.RequestWith(ctx, timed{requestor(client, r.broker), r.Timeout})
	return err
}

func (r *reader) readACLs(ctx context.Context) error {
	all, err := admin.ListACLsVia(ctx, r.via(r.broker))
	if errors.Is(err, admin.ErrNoAuthorizer) && len(r.want.ACLs) == 0 {
		return nil
	}
	for _, rule := range all {
		r.have.ACLs[rule.String()] = rule
	}
	return err
}

// access returns what can be known about the client's rights. It reads a broker's config only if rights may be lost.
func (c *Cluster) access(ctx context.Context, mayRevoke bool) (plan.Access, error) {
	access := plan.Access{Principal: c.Principal, Login: c.Login, MayBeOpen: true}
	if !mayRevoke {
		return access, nil
	}
	ids, err := c.brokerIDs(ctx)
	if err != nil || len(ids) == 0 {
		return access, err
	}
	broker := []string{strconv.Itoa(int(ids[0]))}
	err = describe(ctx, c.via(anyBroker), manifest.Brokers, broker, func(_ string, entries []configEntry) {
		readAuthorizer(&access, entries)
	})
	if isDenied(err) {
		access.IsSuperUser = new(false)
		return access, nil
	}
	return access, err
}

// readAuthorizer fills in what a broker's config reveals. Apache Kafka lists the authorizer's properties if they are
// set, but hides their values.
func readAuthorizer(access *plan.Access, entries []configEntry) {
	access.MayBeOpen = false
	access.IsSuperUser = new(false)
	for _, entry := range entries {
		if entry.Source == kmsg.ConfigSourceDefaultConfig {
			continue
		}
		switch {
		case entry.Name == string(config.AllowEveryoneIfNoACLFound):
			access.MayBeOpen = entry.Value == nil || strings.EqualFold(strings.TrimSpace(*entry.Value), "true")
		case entry.Name == string(config.SuperUsers) && entry.Value == nil:
			access.IsSuperUser = nil
		case entry.Name == string(config.SuperUsers):
			access.SuperUsers, _ = config.ParseSuperUsers(*entry.Value) // the broker has accepted the value
			access.IsSuperUser = new(slices.Contains(access.SuperUsers, access.Principal))
		case strings.HasSuffix(entry.Name, "ssl.principal.mapping.rules") && access.Login.User == "":
			if strings.Contains(access.Principal, "=") { // the subject of a certificate, which the rules may change
				access.Principal = ""
			}
		}
	}
	if access.Principal == "" {
		access.IsSuperUser = nil
	}
}
