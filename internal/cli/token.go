package cli

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/model"
)

func newToken(h command.Host) *cobra.Command {
	return command.ClusterGroup(h, &cobra.Command{
		Use:   "token",
		Short: "Create, list, renew and expire delegation tokens",
		Long: "Creates, lists, renews and expires delegation tokens. A token lets a client authenticate as\n" +
			"its owner without the owner's password: it uses SCRAM with the token ID as username, the HMAC\n" +
			"as password, and tokenauth=\"true\". These commands require an authenticated connection\n" +
			"(--command-config) that does not itself use a token.",
	}, newTokenCreate, newTokenList, newTokenRenew, newTokenExpire)
}

// tokenListed is a delegation token in the output. The HMAC is a secret, but it is printed because
// obtaining it is the purpose of these commands.
type tokenListed struct {
	ID        string    `json:"token_id"`
	HMAC      string    `json:"hmac"`
	Owner     string    `json:"owner"`
	Requester string    `json:"requester"`
	Renewers  []string  `json:"renewers"`
	Issued    time.Time `json:"issued"`
	Expires   time.Time `json:"expires"`
	Max       time.Time `json:"max"`
}

func newTokenListed(t *kadm.DelegationToken) tokenListed {
	out := tokenListed{
		ID: t.TokenID, HMAC: base64.StdEncoding.EncodeToString(t.HMAC), Renewers: []string{},
		Owner: principalText(t.Owner), Requester: principalText(t.TokenRequesterPrincipal),
		Issued: t.IssueTimestamp.UTC(), Expires: t.ExpiryTimestamp.UTC(), Max: t.MaxTimestamp.UTC(),
	}
	for _, r := range t.Renewers {
		out.Renewers = append(out.Renewers, principalText(r))
	}
	return out
}

func principalText(p kadm.Principal) string {
	return model.Principal{Type: p.Type, Name: p.Name}.String()
}

func principals(texts []string) (out []kadm.Principal, err error) {
	for _, text := range texts {
		p, err := model.ParsePrincipal(text)
		if err != nil {
			return nil, command.UsageError(err)
		}
		out = append(out, kadm.Principal{Type: p.Type, Name: p.Name})
	}
	return out, nil
}

// tokenError replaces common delegation token errors with messages that explain them.
func tokenError(err error) error {
	switch {
	case errors.Is(err, kerr.DelegationTokenAuthDisabled):
		return errors.New(
			"delegation tokens are disabled: delegation.token.secret.key is not set on the cluster's nodes")
	case errors.Is(err, kerr.DelegationTokenRequestNotAllowed):
		return errors.New("delegation token requests require authentication other than by token: pass credentials with --command-config")
	case errors.Is(err, kerr.DelegationTokenNotFound):
		return errors.New("no delegation token has this HMAC; `ottla token list` shows your tokens")
	case errors.Is(err, kerr.DelegationTokenExpired):
		return errors.New("the token has expired; create a new one with `ottla token create`")
	case errors.Is(err, kerr.DelegationTokenOwnerMismatch):
		return errors.New("only the token's owner and renewers may renew or expire it")
	}
	return err
}

func newTokenCreate(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var owner string
	var renewers []string
	var life time.Duration
	cmd := &cobra.Command{
		Use:     "create",
		Short:   "Create a delegation token",
		Example: "  ottla token create --command-config alice.properties --renewer User:scheduler --max-life 24h",
		Args:    command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := kadm.CreateDelegationToken{MaxLifetime: life}
			var err error
			if req.Renewers, err = principals(renewers); err != nil {
				return err
			}
			if owner != "" {
				of, err := principals([]string{owner})
				if err != nil {
					return err
				}
				req.Owner = &of[0]
			}
			t, err := createToken(cmd.Context(), c, req)
			if err != nil {
				return c.Explain(tokenError(err))
			}
			t.Renewers = req.Renewers // the response does not include them
			return f.Print(h.Out, []tokenListed{newTokenListed(&t)})
		},
	}
	cmd.Flags().StringVar(&owner, "owner", "", "owner of the token, as `Type:name` (default: the authenticated user)")
	cmd.Flags().StringSliceVar(&renewers, "renewer", nil,
		"additional principal that may renew or expire the token, as `Type:name` (may be repeated)")
	cmd.Flags().DurationVar(&life, "max-life", 0,
		"maximum `lifetime` of the token; 0 uses the cluster's maximum")
	f.AddFlag(cmd)
	return cmd
}

var errTokenUnconfirmed = errors.New("the cluster has not confirmed the token, but may have created it; " +
	"look for it with `ottla token list` before you create another")

// createToken repeats its request only if that has not reached a broker, because each copy creates a token.
func createToken(
	ctx context.Context, c *command.Cluster, req kadm.CreateDelegationToken,
) (kadm.DelegationToken, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var token kadm.DelegationToken
	err := admin.RetryListing(ctx, func() error {
		client, err := c.Client(kgo.RequestRetries(0))
		if err != nil {
			return err
		}
		defer client.Close()
		token, err = kadm.NewClient(client).CreateDelegationToken(ctx, req)
		// A controller that times out or resigns may have written the token already.
		if c.Repeats.Lost(kmsg.CreateDelegationToken) || errclass.Transient(err) {
			return errTokenUnconfirmed
		}
		return err
	})
	return token, err
}

func newTokenList(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var owners []string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the delegation tokens that you own or may describe",
		Long: "Lists delegation tokens. Columns: token ID, HMAC, owner, requester, renewers, issue time,\n" +
			"expiry time, and the time beyond which the token cannot be renewed.",
		Args: command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			of, err := principals(owners)
			if err != nil {
				return err
			}
			return c.WithKadm(cmd.Context(), func(ctx context.Context, adm *kadm.Client) error {
				tokens, err := admin.Retry(ctx, func() (kadm.DelegationTokens, error) {
					return adm.DescribeDelegationTokens(ctx, of...)
				})
				if err != nil {
					return tokenError(err)
				}
				var items []tokenListed
				for i := range tokens {
					items = append(items, newTokenListed(&tokens[i]))
				}
				return f.Print(h.Out, items)
			})
		},
	}
	cmd.Flags().StringSliceVar(&owners, "owner", nil, "list only the tokens of these owners, as `Type:name`")
	f.AddFlag(cmd)
	return cmd
}

func newTokenRenew(h command.Host, c *command.Cluster) *cobra.Command {
	var period time.Duration
	cmd := &cobra.Command{
		Use:   "renew HMAC",
		Short: "Renew a delegation token",
		Args:  command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withToken(cmd.Context(), c, args[0], func(ctx context.Context, adm *kadm.Client, hmac []byte) error {
				at, err := adm.RenewDelegationToken(ctx, hmac, period)
				if err != nil {
					return tokenError(err)
				}
				fmt.Fprintf(h.Out, "expires %s\n", at.UTC().Format(time.RFC3339))
				return nil
			})
		},
	}
	cmd.Flags().DurationVar(&period, "period", 0,
		"`time` until the token must be renewed again; 0 uses the cluster default")
	return cmd
}

func newTokenExpire(h command.Host, c *command.Cluster) *cobra.Command {
	var period time.Duration
	cmd := &cobra.Command{
		Use:   "expire HMAC",
		Short: "Expire a delegation token, now or after a delay",
		Args:  command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withToken(cmd.Context(), c, args[0], func(ctx context.Context, adm *kadm.Client, hmac []byte) error {
				after := period
				if after <= 0 {
					after = -time.Millisecond // a negative period expires the token immediately
				}
				at, err := adm.ExpireDelegationToken(ctx, hmac, after)
				switch {
				case err != nil:
					return c.Repeats.Explain(kmsg.ExpireDelegationToken, tokenError(err), "ottla token list")
				case after < 0:
					fmt.Fprintln(h.Out, "ended")
				default:
					fmt.Fprintf(h.Out, "expires %s\n", at.UTC().Format(time.RFC3339))
				}
				return nil
			})
		},
	}
	cmd.Flags().DurationVar(&period, "in", 0, "`time` until the token expires; 0 expires it now")
	return cmd
}

// withToken decodes a base64 HMAC, as `token list` prints it, and calls f with it.
func withToken(
	ctx context.Context, c *command.Cluster, text string, f func(context.Context, *kadm.Client, []byte) error,
) error {
	hmac, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return command.UsageErrorf("invalid HMAC: expected base64, as printed by `ottla token list`")
	}
	return c.WithKadm(ctx, func(ctx context.Context, adm *kadm.Client) error { return f(ctx, adm, hmac) })
}
