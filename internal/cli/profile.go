package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/textfile"
)

// profiles holds the user's connection profiles. They are stored as a JSON file in the user's
// configuration directory.
type profiles struct {
	Used     string             `json:"used,omitempty"` // the default profile
	Profiles map[string]profile `json:"profiles"`
}

// profile holds saved values of --bootstrap-server and --command-config, and the URLs of the services.
type profile struct {
	Servers string `json:"bootstrap_server,omitempty"`
	Config  string `json:"command_config,omitempty"`
	// Dir is the working directory in which the profile was created. Relative paths in the Config
	// file are resolved against it.
	Dir string `json:"folder,omitempty"`

	RegistryURL string `json:"registry_url,omitempty"`
	ConnectURL  string `json:"connect_url,omitempty"`
}

// checkURLs rejects a password in a URL, because `profile list` would print it.
func (p profile) checkURLs() error {
	for _, address := range slices.Concat(splitURLs(p.RegistryURL), splitURLs(p.ConnectURL)) {
		if !strings.Contains(address, "://") {
			address = "http://" + address
		}
		switch u, err := url.Parse(address); {
		case err != nil, u.Host == "", strings.Contains(u.Host, ","), u.Scheme != "http" && u.Scheme != "https":
			return UsageErrorf("invalid URL: expected http://host:port or https://host:port, or several with commas")
		case u.User != nil:
			return UsageErrorf("the URL of a profile must not hold credentials: put them in the file of --command-config")
		}
	}
	return nil
}

func profilesFile() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "ottla", "profiles.json"), err
}

// readProfiles reads the profiles file. A missing file is not an error.
func readProfiles() (profiles, error) {
	p := profiles{Profiles: map[string]profile{}}
	path, err := profilesFile()
	if err != nil {
		return p, nil //nolint:nilerr // without a configuration directory there are no profiles
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err == nil {
		err = cmp.Or(textfile.CheckJSON(text), json.Unmarshal(text, &p))
	}
	if p.Profiles == nil {
		p.Profiles = map[string]profile{}
	}
	if err != nil {
		return p, fmt.Errorf("profiles in %s: %w", path, err)
	}
	return p, nil
}

func (p profiles) write() error {
	path, err := profilesFile()
	if err != nil {
		return fmt.Errorf("cannot locate the configuration directory for profiles: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	text, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return err
	}
	next := path + ".new" // write and rename, so that a full disk leaves the old file intact
	if err := os.WriteFile(next, append(text, '\n'), 0o600); err != nil {
		return err
	}
	return os.Rename(next, path)
}

func (p profiles) find(name string) (profile, error) {
	found, ok := p.Profiles[name]
	switch {
	case ok:
		return found, nil
	case len(p.Profiles) == 0:
		return found, fmt.Errorf("profile %s not found, and no profiles exist; create one with `ottla profile add`",
			name)
	}
	return found, fmt.Errorf("profile %s not found; existing profiles: %s. Create one with `ottla profile add`",
		name, strings.Join(slices.Sorted(maps.Keys(p.Profiles)), ", "))
}

// findProfile returns the named profile. For "" it returns the default profile, or the zero value
// if there is none.
func findProfile(name string) (profile, error) {
	all, err := readProfiles()
	if name == "" {
		name = all.Used
	}
	if err != nil || name == "" {
		return profile{}, err
	}
	return all.find(name)
}

func newProfile(h Host) *cobra.Command {
	cmd := group(&cobra.Command{
		Use:   "profile",
		Short: "Manage connection profiles",
		Long: `Saves connection settings under a name. Commands accept --profile NAME, or ` + profileEnv + `,
instead of --bootstrap-server and --command-config. Without these they use the default profile.`,
		Example: `  ottla profile add prod -b kafka1:9092,kafka2:9092 --command-config admin.properties
  ottla topic list --profile prod
  ottla profile use prod`,
	})
	cmd.AddCommand(newProfileAdd(h), newProfileList(h), newProfileUse(h), newProfileRemove(h))
	return cmd
}

func newProfileAdd(h Host) *cobra.Command {
	var p profile
	cmd := &cobra.Command{
		Use:     "add NAME",
		Short:   "Create or replace a connection profile",
		Example: "  ottla profile add prod -b kafka1:9092,kafka2:9092 --registry https://schemas:8081",
		Args:    arguments(1, 1),
		RunE: func(_ *cobra.Command, args []string) error {
			if p.Servers == "" && p.Config == "" {
				return UsageErrorf("missing connection settings: specify --bootstrap-server, --command-config, or both")
			}
			if err := p.checkURLs(); err != nil {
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
				read, err := readClientConfig(p.Config, p.Dir, nil)
				if err != nil {
					return err
				}
				for _, w := range read.warnings {
					warning(h.Err, "%s", w)
				}
			}
			return changeProfiles(func(all *profiles) error {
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

// changeProfiles reads the profiles, applies change, and writes the result.
func changeProfiles(change func(*profiles) error) error {
	all, err := readProfiles()
	if err != nil {
		return err
	}
	if err := change(&all); err != nil {
		return err
	}
	return all.write()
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

func newProfileList(h Host) *cobra.Command {
	var f form
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List connection profiles",
		Args:    arguments(0, 0),
		RunE: func(*cobra.Command, []string) error {
			all, err := readProfiles()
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
	f.flag(cmd)
	return cmd
}

func newProfileUse(h Host) *cobra.Command {
	return &cobra.Command{
		Use:   "use [NAME]",
		Short: "Set the default profile; without NAME, clear it and use " + defaultServer,
		Args:  arguments(0, 1),

		ValidArgsFunction: completeProfiles(1),

		RunE: func(_ *cobra.Command, args []string) error {
			return changeProfiles(func(all *profiles) error {
				if all.Used = strings.Join(args, ""); all.Used == "" {
					fmt.Fprintln(
						h.Out,
						h.wording().Pick("no default profile; commands connect to ", "commands mean ")+defaultServer,
					)
					return nil
				}
				_, err := all.find(all.Used)
				if err == nil {
					fmt.Fprintf(
						h.Out, h.wording().Pick("the default profile is now %s\n", "commands mean %s\n"), all.Used,
					)
				}
				return err
			})
		},
	}
}

func newProfileRemove(h Host) *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a connection profile",
		Args:  arguments(1, 1),

		ValidArgsFunction: completeProfiles(1),

		RunE: func(_ *cobra.Command, args []string) error {
			return changeProfiles(func(all *profiles) error {
				if _, err := all.find(args[0]); err != nil {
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

// completeProfiles returns a shell completion function for profile names.
func completeProfiles(most int) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
		all, _ := readProfiles()
		if most > 0 && len(args) >= most {
			all.Profiles = nil
		}
		return slices.Sorted(maps.Keys(all.Profiles)), cobra.ShellCompDirectiveNoFileComp
	}
}
