package command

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

	"ottla.dev/ottla/internal/text/textfile"
)

// Profiles holds the user's connection profiles. They are stored as a JSON file in the user's
// configuration directory.
type Profiles struct {
	Used     string             `json:"used,omitempty"` // the default profile
	Profiles map[string]Profile `json:"profiles"`
}

// Profile holds saved values of --bootstrap-server and --command-config, and the URLs of the services.
type Profile struct {
	Servers string `json:"bootstrap_server,omitempty"`
	Config  string `json:"command_config,omitempty"`
	// Dir is the working directory in which the profile was created. Relative paths in the Config
	// file are resolved against it.
	Dir string `json:"folder,omitempty"`

	RegistryURL string `json:"registry_url,omitempty"`
	ConnectURL  string `json:"connect_url,omitempty"`
}

// CheckURLs rejects a password in a URL, because `profile list` would print it.
func (p Profile) CheckURLs() error {
	for _, address := range slices.Concat(splitURLs(p.RegistryURL), splitURLs(p.ConnectURL)) {
		if !strings.Contains(address, "://") {
			address = "http://" + address
		}
		switch u, err := url.Parse(address); {
		case err != nil, u.Host == "", strings.Contains(u.Host, ","), u.Scheme != "http" && u.Scheme != "https":
			return UsageErrorf("invalid URL: expected http://host:port or https://host:port, or several with commas")
		case u.User != nil:
			return UsageErrorf(
				"the URL of a profile must not hold credentials: put them in the file of --command-config")
		}
	}
	return nil
}

// ProfilesFile returns the path of the user's profiles.
func ProfilesFile() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "ottla", "profiles.json"), err
}

// ReadProfiles reads the profiles file. A missing file is not an error.
func ReadProfiles() (Profiles, error) {
	p := Profiles{Profiles: map[string]Profile{}}
	path, err := ProfilesFile()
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
		p.Profiles = map[string]Profile{}
	}
	if err != nil {
		return p, fmt.Errorf("profiles in %s: %w", path, err)
	}
	return p, nil
}

func (p Profiles) write() error {
	path, err := ProfilesFile()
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

// Find returns the named profile, or an error that lists the existing profiles.
func (p Profiles) Find(name string) (Profile, error) {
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

// FindProfile returns the named profile. For "" it returns the default profile, or the zero value
// if there is none.
func FindProfile(name string) (Profile, error) {
	all, err := ReadProfiles()
	name = cmp.Or(name, all.Used)
	if err != nil || name == "" {
		return Profile{}, err
	}
	return all.Find(name)
}

// ChangeProfiles reads the profiles, applies change, and writes the result.
func ChangeProfiles(change func(*Profiles) error) error {
	all, err := ReadProfiles()
	if err != nil {
		return err
	}
	if err := change(&all); err != nil {
		return err
	}
	return all.write()
}

// CompleteProfiles returns a shell completion function for profile names.
func CompleteProfiles(most int) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
		all, _ := ReadProfiles()
		if most > 0 && len(args) >= most {
			all.Profiles = nil
		}
		return slices.Sorted(maps.Keys(all.Profiles)), cobra.ShellCompDirectiveNoFileComp
	}
}
