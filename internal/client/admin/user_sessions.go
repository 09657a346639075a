package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/security/revoke"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/text/secret"
)

// ErrCannotDisconnect means that a password has been set, but the user's sessions go on.
var ErrCannotDisconnect = errors.New("the password has been changed, but the user's connections stay open, because " +
	"the active controller is Apache Kafka; a restart of the brokers closes them")

// Sessions is the sum of what the live brokers know about the sessions of a user.
type Sessions struct {
	revoke.Use
	Unanswered // a broker that is Unsupported does not end sessions
}

// DescribeSessions asks each live broker for the sessions of a user.
func (c *Client) DescribeSessions(ctx context.Context, user string) (all Sessions, _ error) {
	uses, missing, err := askLive[revoke.Use](ctx, c, revoke.DescribeOperation, revoke.Query{User: user})
	all.Unanswered = missing
	for _, use := range uses {
		all.Revocable += use.Revocable
		all.OfNodes += use.OfNodes
		all.OtherLogins = append(all.OtherLogins, use.OtherLogins...)
		all.IsNodeLogin = all.IsNodeLogin || use.IsNodeLogin
		all.OwnsCallersToken = all.OwnsCallersToken || use.OwnsCallersToken
	}
	slices.Sort(all.OtherLogins)
	all.OtherLogins = slices.Compact(all.OtherLogins)
	return all, err
}

// SetPasswordAndDisconnect is SetPassword, and also ends the user's sessions and delegation tokens. A client could log
// in again with another credential of the user, so replace the other credentials first.
func (c *Client) SetPasswordAndDisconnect(ctx context.Context, of Credential, password string) error {
	m, err := scramMechanism(of.Mechanism)
	if err = cmp.Or(err, secret.CheckUnmasked("password", password)); err != nil {
		return err
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	salt := sasl.NewSalt()
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	req.Upsertions = []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{
		Name:           of.User,
		Mechanism:      int8(m),
		Iterations:     of.Iterations,
		Salt:           salt,
		SaltedPassword: sasl.SaltedPassword(of.Mechanism, password, salt, int(of.Iterations)),
	}}
	req.UnknownTags.Set(ottlatag.Disconnect, nil)
	resp, err := req.RequestWith(ctx, c.cl)
	if err != nil {
		return err
	}
	if len(resp.Results) != 1 {
		return ErrNoResult
	}
	if err := ResponseError(resp.Results[0].ErrorCode, resp.Results[0].ErrorMessage); err != nil {
		return fmt.Errorf("user %s: %w", of.User, err)
	}
	err = ErrCannotDisconnect
	resp.UnknownTags.Each(func(tag uint32, _ []byte) {
		if tag == ottlatag.Disconnect {
			err = nil
		}
	})
	return err
}
