package standbycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

const (
	defaultStandbyWait = 5 * time.Minute
	// sourceProbeTimeout limits the attempt to reach a source for which no flag was given.
	sourceProbeTimeout = 5 * time.Second
)

// sourceFlags describe how this machine reaches a standby's source, and how the source reaches the standby.
type sourceFlags struct {
	servers, config, profile string
	reverseConfig            string
}

func (s *sourceFlags) flags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&s.servers, "source", "",
		"the source's bootstrap brokers, as `host:port`,… (default: those that the standby uses)")
	flags.StringVar(&s.config, "source-config", "",
		"client properties `file` with an administrator's login to the source; it is not stored")
	flags.StringVar(&s.profile, "source-profile", "", "`name` of a connection profile with that login")
	flags.StringVar(&s.reverseConfig, "reverse-config", "",
		"client properties `file` that the source's brokers store, to copy from this cluster")
	_ = cmd.RegisterFlagCompletionFunc("source-profile", command.CompleteProfiles(-1))
}

// isSet reports whether a flag has asked for a connection to the source.
func (s *sourceFlags) isSet() bool { return *s != sourceFlags{} }

// explainSource says that an error is of the source, and not of the standby.
func explainSource(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("source: %w", err)
}

// cluster returns the connection settings of the source. c are those of the standby.
func (s *sourceFlags) cluster(c *command.Cluster, status standbyop.Status) (*command.Cluster, error) {
	source := &command.Cluster{
		Config: s.config, Timeout: c.Timeout, Network: c.Network, Stderr: c.Stderr,
		ServersFlag: "--source", ConfigFlag: "--source-config",
	}
	var saved command.Profile
	if s.profile != "" {
		var err error
		if saved, err = command.FindProfile(s.profile); err != nil {
			return nil, err
		}
	}
	if source.Config == "" {
		source.Config = saved.Config
		source.ConfigDir = saved.Dir
	}
	file, err := source.Resolve()
	if err != nil {
		return nil, explainSource(err)
	}
	known := strings.Join(append([]string{status.Source}, status.Brokers...), ",")
	source.Servers = cmp.Or(s.servers, saved.Servers, file.Servers, known)
	return source, nil
}

// connect sets the source of a pair, and the source's way back. If the source is not Ottla, the error is
// standbyctl.ErrUnsupported.
func (s *sourceFlags) connect(
	ctx context.Context, h command.Host, c *command.Cluster, pair *standbyctl.Pair, status standbyop.Status,
) (closeClient func(), err error) {
	settings, err := s.cluster(c, status)
	if err != nil {
		return nil, err
	}
	source, closeClient, err := standbyClient(settings, func(err error) error {
		return explainSource(settings.Explain(err))
	})
	if err != nil {
		return nil, err
	}
	if _, err = source.States(ctx); err == nil && !pair.NoReverse {
		err = s.setReverse(ctx, h, c, pair)
	}
	if err != nil {
		closeClient()
		return nil, err
	}
	pair.Source = source
	return closeClient, nil
}

// setReverse never passes on the login with which this command runs.
func (s *sourceFlags) setReverse(ctx context.Context, h command.Host, c *command.Cluster, pair *standbyctl.Pair) error {
	own, err := pair.Standby.Brokers(ctx)
	if err != nil {
		return err
	}
	var addresses []string // unlike those of -b, they must be valid on other machines
	for _, b := range own.Brokers {
		addresses = append(addresses, net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))))
	}
	servers := strings.Join(addresses, ",")
	pair.DefaultReverse = withoutLogin(c.Resolved().Props)
	pair.DefaultReverse[bootstrapServers] = servers
	if s.reverseConfig == "" {
		return nil
	}
	if pair.Reverse, err = readBrokersLogin(h, "--reverse-config", s.reverseConfig); err != nil {
		return err
	}
	pair.Reverse[bootstrapServers] = cmp.Or(pair.Reverse[bootstrapServers], servers)
	return nil
}

// withReadOnlyRemedy adds what to do about topics that a failed switch-over has left read-only.
func withReadOnlyRemedy(h command.Host, err error) error {
	var left *standbyctl.StillReadOnlyError
	switch {
	case !errors.As(err, &left):
		return err
	case left.HeldByOther:
		return fmt.Errorf("%w\nThese topics stay read-only, because another command has made them so too: %s. If that "+
			"no longer runs, repeat this command, or run `%s standby release` on the cluster that was to hand them over",
			err, strings.Join(left.Topics, ", "), h.Name())
	case left.MayBePromoted:
		return fmt.Errorf(
			"%w\nThe promotion may have happened, so %s stay read-only in the cluster that is handing them "+
				"over. Run the command again", err, strings.Join(left.Topics, ", "))
	}
	return fmt.Errorf("%w\nThese topics may still be read-only: %s. Run the command again, or `%s standby release` "+
		"on the cluster that was to hand them over", err, strings.Join(left.Topics, ", "), h.Name())
}
