package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/aclcheck"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/security/acl"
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
	_, err = req.RequestWith(ctx, admin.Timed(requestor(client, r.broker), r.Timeout))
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

// readAccess reads what is needed to tell who can log in, and who may do what, after some changes.
func (r *reader) readAccess(ctx context.Context, changes []*plan.Change) error {
	if !slices.ContainsFunc(changes, func(c *plan.Change) bool {
		return c.Kind == manifest.ACLs || c.SwitchesRoles() || (c.Kind == manifest.Users && c.Action != plan.Create)
	}) {
		return nil
	}
	if len(r.have.ACLs) == 0 {
		if err := r.readACLs(ctx); err != nil {
			return err
		}
	}

	access := plan.Access{Principal: r.Principal, Login: r.Login, IsOpen: true}
	var roles, staticRoles []bool
	err := r.describeBrokers(ctx, func(_ string, entries []configEntry) {
		addBroker(&access, entries)
		effective, static := enablesRoles(entries)
		roles = append(roles, effective)
		staticRoles = append(staticRoles, static)
	})
	access.Roles = agreedSwitch(roles)
	access.StaticRoles = agreedSwitch(staticRoles)
	switch {
	case isDenied(err):
		access.IsSuperUser = new(false)
		access.IsOpen = false
		access.MayBeOpen = true
		access.HidesSuperUsers = true
		access.NodeMechanisms = names(scramNumbers())
	case err != nil:
		return err
	case access.Principal != "" && !access.HidesSuperUsers:
		access.IsSuperUser = new(slices.Contains(access.SuperUsers, access.Principal))
	}
	if access.LacksRanges, err = r.lacksRanges(ctx); err != nil {
		return err
	}
	if change := plan.ACLChange(changes, r.want, r.have.Set); len(change.Added)+len(change.Removed) > 0 {
		access.Checked = aclcheck.Read(ctx, r.admin(), change)
	}
	access.ServiceTopics, err = r.serviceTopics(ctx)
	r.have.Access = access
	return err
}

// lacksRanges reports whether the files have a range of hosts that the cluster is too old for. It would reject such a
// rule, or store it without effect, while the rules that it makes an exception to took effect.
func (r *reader) lacksRanges(ctx context.Context) (bool, error) {
	const firstLevel = 32 // of metadata.version, 4.4-IV1
	hasRange := func(rule acl.Binding) bool { return strings.Contains(rule.Host, "/") }
	if !slices.ContainsFunc(slices.Collect(maps.Values(r.want.ACLs)), hasRange) {
		return false, nil
	}
	features, err := r.admin().Features(ctx)
	return !slices.ContainsFunc(features, func(f admin.Feature) bool {
		return f.Name == feature.MetadataVersion && f.Level >= firstLevel
	}), err
}

// addBroker adds what a broker's config reveals. Apache Kafka lists the authorizer's properties if they are set, but
// hides their values.
func addBroker(access *plan.Access, entries []configEntry) {
	hasAuthorizer := false
	allowsEveryone := false
	for _, entry := range entries {
		if entry.Source == kmsg.ConfigSourceDefaultConfig {
			continue
		}
		hidden := entry.Value == nil
		value := ""
		if !hidden {
			value = strings.TrimSpace(*entry.Value)
		}
		switch config.WithoutListener(entry.Name) {
		case "authorizer.class.name":
			hasAuthorizer = hidden || value != ""
		case string(config.AllowEveryoneIfNoACLFound):
			allowsEveryone = strings.EqualFold(value, "true")
			access.MayBeOpen = access.MayBeOpen || hidden
		case string(config.SuperUsers):
			principals, _ := config.ParseSuperUsers(value) // the broker has accepted the value
			access.SuperUsers = append(access.SuperUsers, principals...)
			access.HidesSuperUsers = access.HidesSuperUsers || hidden
		case "sasl.mechanism.inter.broker.protocol", "sasl.mechanism.controller.protocol":
			access.NodeMechanisms = append(access.NodeMechanisms, strings.ToUpper(value))
		case "ssl.principal.mapping.rules":
			isSubject := access.Login.User == "" && strings.Contains(access.Principal, "=")
			if isSubject { // of a certificate, which the rules may change
				access.Principal = ""
			}
		}
	}
	isOpen := allowsEveryone || !hasAuthorizer
	access.IsOpen = access.IsOpen && isOpen
	access.MayBeOpen = access.MayBeOpen || isOpen
}

// enablesRoles returns a broker's value of ottla.acl.groups.enable, and the value in its properties file.
func enablesRoles(entries []configEntry) (effective, static bool) {
	isTrue := func(value *string) bool { return value != nil && strings.EqualFold(strings.TrimSpace(*value), "true") }
	for _, entry := range entries {
		if entry.Name != string(config.OttlaACLGroupsEnable) {
			continue
		}
		effective = isTrue(entry.Value)
		for _, synonym := range entry.ConfigSynonyms {
			static = static || (synonym.Source == kmsg.ConfigSourceStaticBrokerConfig && isTrue(synonym.Value))
		}
	}
	return effective, static
}

// agreedSwitch returns the value that all brokers have.
func agreedSwitch(enabled []bool) admin.RoleSwitch {
	switch on := slices.Contains(enabled, true); {
	case on == slices.Contains(enabled, false):
		return admin.RolesUnknown
	case on:
		return admin.RolesOn
	}
	return admin.RolesOff
}

// serviceTopics returns the topics that only a service writes to.
func (r *reader) serviceTopics(ctx context.Context) ([]string, error) {
	topics, err := admin.Topics(ctx, r.via(r.broker))
	if err != nil {
		return nil, err
	}
	for _, rule := range r.have.ACLs { // they also name topics that the user may not describe
		if rule.Type == acl.Topic {
			topics[rule.Name] = kadm.TopicDetail{}
		}
	}
	roles := rolesByName(topics)
	announced, err := r.admin().ServiceTopics(ctx)
	maps.Copy(roles, announced)

	ofServices := []admin.TopicRole{
		admin.SchemasTopic, admin.SchemaIDsTopic, admin.ConnectConfigsTopic, admin.ConnectOffsetsTopic,
		admin.ConnectStatusTopic, admin.SQLReportsTopic, admin.IcebergTopic,
	}
	maps.DeleteFunc(roles, func(_ string, role admin.TopicRole) bool { return !slices.Contains(ofServices, role) })
	return names(roles), err
}
