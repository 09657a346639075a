package kafkatool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/aclcheck"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/userdelete"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/java"
)

// This file is the part of kafka-configs for users, clients and IP addresses: quotas and SCRAM
// credentials.

// quotaType returns the protocol's name of an entity type, or "" if it has no quotas.
func quotaType(kind string) string {
	return map[string]string{"users": "user", "clients": "client-id", "ips": "ip"}[kind]
}

func (c *call) alterQuotas(ctx context.Context, entities []entity, changes map[string]*string) error {
	var change kadm.AlterClientQuotaEntry
	for _, e := range entities {
		part := kadm.ClientQuotaEntityComponent{Type: quotaType(e.kind)}
		if !e.isDefault {
			part.Name = &e.name
		}
		change.Entity = append(change.Entity, part)
	}
	var mechanisms []string
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		if strings.HasPrefix(key, "SCRAM-") {
			mechanisms = append(mechanisms, key)
			continue
		}
		op := kadm.AlterClientQuotaOp{Key: key, Remove: changes[key] == nil}
		if !op.Remove {
			var err error
			if op.Value, err = strconv.ParseFloat(*changes[key], 64); err != nil {
				return fmt.Errorf("cannot parse the quota value of %s as a number", key)
			}
		}
		change.Ops = append(change.Ops, op)
	}
	if len(mechanisms) > 0 &&
		(len(change.Ops) > 0 || len(entities) > 1 || entities[0].kind != "users" || entities[0].isDefault) {
		return errors.New("SCRAM credentials belong to one named user, and cannot be altered together with quotas")
	}
	c.warnOfPasswords(ctx, entities[0].name, mechanisms, changes)
	for _, mechanism := range mechanisms { // a request can change one credential of a user
		if err := c.alterCredential(ctx, entities[0].name, mechanism, changes[mechanism]); err != nil {
			return err
		}
	}
	if len(change.Ops) == 0 {
		return nil
	}
	results, err := c.adm.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{change})
	if err != nil || len(results) != 1 {
		return cmp.Or(err, admin.ErrNoResult)
	}
	return admin.WithMessage(results[0].Err, results[0].ErrMessage)
}

// alterCredential sets a credential from a value such as iterations=8192,password=secret, or deletes
// it if value is nil.
func (c *call) alterCredential(ctx context.Context, user, name string, value *string) error {
	mechanism, ok := map[string]kadm.ScramMechanism{
		"SCRAM-SHA-256": kadm.ScramSha256, "SCRAM-SHA-512": kadm.ScramSha512,
	}[name]
	if !ok {
		return fmt.Errorf("unknown mechanism %s: expected SCRAM-SHA-256 or SCRAM-SHA-512", name)
	}
	var deletions []kadm.DeleteSCRAM
	var upserts []kadm.UpsertSCRAM
	if value == nil {
		c.warnOfDeletion(ctx, user)
		deletions = append(deletions, kadm.DeleteSCRAM{User: user, Mechanism: mechanism})
	} else {
		count := "4096"
		rest := *value
		if after, ok := strings.CutPrefix(rest, "iterations="); ok {
			count, rest, _ = strings.Cut(after, ",")
		}
		iterations, err := strconv.ParseInt(count, 10, 32)
		password, ok := strings.CutPrefix(rest, "password=")
		if err != nil || !ok || password == "" {
			return fmt.Errorf(
				"invalid credential: expected %s=[iterations=NUMBER,password=TEXT] or %[1]s=[password=TEXT]", name)
		}
		upserts = append(upserts, kadm.UpsertSCRAM{
			User:       user,
			Mechanism:  mechanism,
			Iterations: int32(iterations),
			Password:   password,
		})
	}
	results, err := c.adm.AlterUserSCRAMs(ctx, deletions, upserts)
	r, ok := results[user]
	if err != nil || !ok {
		return cmp.Or(err, admin.ErrNoResult)
	}
	return c.target.Repeats.Filter(kmsg.AlterUserSCRAMCredentials, admin.WithMessage(r.Err, r.ErrMessage))
}

func (c *call) warnOfPasswords(ctx context.Context, user string, mechanisms []string, changes map[string]*string) {
	// Kafka's script has no option that could confirm the inheritance, so this one only warns.
	if left, _ := userdelete.Leftovers(ctx, c.admin, user); len(left[user]) > 0 {
		c.warn(fmt.Sprintf("%q inherits the rights of a deleted user of that name; see %s",
			user, finding.Ottla("acl list")))
	}
	var findings []finding.Finding
	for _, mechanism := range mechanisms {
		if changes[mechanism] != nil {
			change := aclcheck.PasswordChange{User: user, Mechanism: mechanism, AlsoChanged: mechanisms}
			findings = append(findings, aclcheck.CheckPassword(change, aclcheck.ReadLogins(ctx, c.admin))...)
		}
	}
	c.warnOfFindings(slices.Compact(findings))
}

// warnOfDeletion says what depends on a user who is about to lose the last credential.
func (c *call) warnOfDeletion(ctx context.Context, user string) {
	if have, _ := c.admin.ListCredentials(ctx, user); len(have) != 1 { // the deletion reports an error itself
		return
	}
	facts := userdelete.Find(ctx, c.admin, user)
	facts.KeepRights = true // as with Kafka's script, with which a password may be deleted and added again
	c.warn(facts.Warnings()...)
}

func (c *call) describeQuotas(ctx context.Context, entities []entity) error {
	var filter []kadm.DescribeClientQuotaComponent
	for _, e := range entities {
		part := kadm.DescribeClientQuotaComponent{Type: quotaType(e.kind), MatchType: kmsg.QuotasMatchTypeAny}
		if e.isDefault {
			part.MatchType = kmsg.QuotasMatchTypeDefault
		} else if e.name != "" {
			part.MatchType = kmsg.QuotasMatchTypeExact
			part.MatchName = &e.name
		}
		filter = append(filter, part)
	}
	quotas, err := c.adm.DescribeClientQuotas(ctx, true, filter)
	if err != nil {
		return err
	}
	for _, q := range quotas {
		var owners, values []string
		slices.SortStableFunc(q.Entity, func(a, b kadm.ClientQuotaEntityComponent) int {
			return strings.Compare(b.Type, a.Type)
		})
		for _, part := range q.Entity {
			kind := strings.Replace(part.Type, "user", "user-principal", 1)
			if part.Name == nil {
				owners = append(owners, "the default "+kind)
			} else {
				owners = append(owners, kind+" '"+*part.Name+"'")
			}
		}
		java.HashOrder(q.Values, len(q.Values), func(v kadm.ClientQuotaValue) int32 { return java.HashCode(v.Key) })
		for _, v := range q.Values {
			values = append(values, string(java.AppendFloat([]byte(v.Key+"="), v.Value, 64)))
		}
		c.printf("Quota configs for %s are %s", strings.Join(owners, ", "), strings.Join(values, ", "))
	}
	if e := entities[0]; len(entities) == 1 && e.kind == "users" && !e.isDefault {
		return c.describeCredentials(ctx, e.name)
	}
	return nil
}

// describeCredentials prints the credentials of a user, or of all users if the name is empty.
func (c *call) describeCredentials(ctx context.Context, name string) error {
	users, err := c.adm.DescribeUserSCRAMs(ctx, slices.DeleteFunc([]string{name}, func(s string) bool {
		return s == ""
	})...)
	for _, u := range users.Sorted() {
		if errors.Is(u.Err, kerr.ResourceNotFound) {
			continue
		} else if u.Err != nil {
			return admin.WithMessage(u.Err, u.ErrMessage)
		}
		var credentials []string
		for _, info := range u.CredInfos {
			credentials = append(credentials, fmt.Sprintf("%s=iterations=%d", info.Mechanism, info.Iterations))
		}
		c.printf("SCRAM credential configs for user-principal '%s' are %s", u.User, strings.Join(credentials, ", "))
	}
	return err
}
