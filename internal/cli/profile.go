package cli

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/text/human"
)

func newProfile(h command.Host) *cobra.Command {
	cmd := command.Group(&cobra.Command{
		Use:   "profile",
		Short: "Manage connection profiles",
		Long: `Saves connection settings under a name. Commands accept --profile NAME, or ` + command.ProfileEnv + `,
instead of --bootstrap-server and --command-config. Without these they use the default profile.`,
		Example: `  ottla profile add prod -b kafka1:9092,kafka2:9092 --command-config admin.properties
  ottla topic list --profile prod
  ottla profile use prod`,
	})
	cmd.AddCommand(newProfileAdd(h), newProfileList(h), newProfileUse(h), newProfileRemove(h))
	return cmd
}

func newProfileAdd(h command.Host) *cobra.Command {
	var p command.Profile
	cmd := &cobra.Command{
		Use:     "add NAME",
		Short:   "Create or replace a connection profile",
		Example: "  ottla profile add prod -b kafka1:9092,kafka2:9092 --registry https://schemas:8081",
		Args:    command.Arguments(1, 1),
		RunE: func(_ *cobra.Command, args []string) error {
			if p.Servers == "" && p.Config == "" {
				return command.UsageErrorf(
					"missing connection settings: specify --bootstrap-server, --command-config, or both")
			}
			if err := p.CheckURLs(); err != nil {
				return err
			}
			if p.Config != "" {
				var err error
				if p.Dir, err = os.Getwd(); err != nil {
					return err
				}
				if p.Config, err = filepath.Abs(p.Config); err != nil {
					return err
				}
				read, err := command.ReadClientConfig(p.Config, p.Dir, nil)
				if err != nil {
					return err
				}
				for _, w := range read.Warnings {
					h.Warn("%s", w)
				}
			}
			return command.ChangeProfiles(func(all *command.Profiles) error {
				all.Profiles[args[0]] = p
				fmt.Fprintf(h.Out, "added %s; `ottla profile use %s` makes it the default\n", args[0], args[0])
				return nil
			})
		},
	}
	cmd.Flags().StringVarP(&p.Servers, "bootstrap-server", "b", "", "bootstrap brokers, as `host:port`,…")
	cmd.Flags().StringVar(&p.Config, "command-config", "", "Kafka client properties `file` with TLS and SASL settings")
	cmd.Flags().StringVar(&p.RegistryURL, "registry", "", "`URL`,… of the schema registry (default: the cluster's)")
	cmd.Flags().StringVar(&p.ConnectURL, "connect", "", "`URL`,… of Connect workers (default: the cluster's)")
	return cmd
}

// profileListed is a row of `profile list`.
type profileListed struct {
	Profile string     `json:"profile"`
	Servers string     `json:"bootstrap_server"`
	Config  string     `json:"command_config"`
	Used    human.Bool `json:"used"`

	RegistryURL string `json:"registry_url,omitempty" show:"if-set"`
	ConnectURL  string `json:"connect_url,omitempty" show:"if-set"`
}

func newProfileList(h command.Host) *cobra.Command {
	var f command.Output
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List connection profiles",
		Args:    command.Arguments(0, 0),
		RunE: func(*cobra.Command, []string) error {
			all, err := command.ReadProfiles()
			if err != nil {
				return err
			}
			items := []profileListed{}
			for _, name := range slices.Sorted(maps.Keys(all.Profiles)) {
				p := all.Profiles[name]
				items = append(items, profileListed{
					Profile:     name,
					Servers:     p.Servers,
					Config:      p.Config,
					Used:        name == all.Used,
					RegistryURL: p.RegistryURL,
					ConnectURL:  p.ConnectURL,
				})
			}
			return f.Print(h.Out, items)
		},
	}
	f.AddFlag(cmd)
	return cmd
}

func newProfileUse(h command.Host) *cobra.Command {
	return &cobra.Command{
		Use:   "use [NAME]",
		Short: "Set the default profile; without NAME, clear it and use " + command.DefaultServer,
		Args:  command.Arguments(0, 1),

		ValidArgsFunction: command.CompleteProfiles(1),

		RunE: func(_ *cobra.Command, args []string) error {
			return command.ChangeProfiles(func(all *command.Profiles) error {
				if all.Used = strings.Join(args, ""); all.Used == "" {
					fmt.Fprintln(h.Out, "no default profile; commands connect to", command.DefaultServer)
					return nil
				}
				_, err := all.Find(all.Used)
				if err == nil {
					fmt.Fprintf(h.Out, "the default profile is now %s\n", all.Used)
				}
				return err
			})
		},
	}
}

func newProfileRemove(h command.Host) *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a connection profile",
		Args:  command.Arguments(1, 1),

		ValidArgsFunction: command.CompleteProfiles(1),

		RunE: func(_ *cobra.Command, args []string) error {
			return command.ChangeProfiles(func(all *command.Profiles) error {
				if _, err := all.Find(args[0]); err != nil {
					return err
				}
				delete(all.Profiles, args[0])
				if all.Used == args[0] {
					all.Used = ""
				}
				fmt.Fprintf(h.Out, "removed %s\n", args[0])
				return nil
			})
		},
	}
}
