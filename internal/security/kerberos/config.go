package kerberos

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	krbconfig "github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"

	"ottla.dev/ottla/internal/sys/vfs"
)

// Config describes a Kerberos login.
type Config struct {
	FS vfs.FS
	// Options are those of a Krb5LoginModule: principal, keyTab, useTicketCache, ticketCache and
	// serviceName.
	Options map[string]string
	// System holds the Java system properties java.security.krb5.conf, .realm and .kdc.
	System map[string]string
	// Service is sasl.kerberos.service.name.
	Service string
}

// maxFile limits the size of a keytab, a ticket cache or a configuration file, in bytes.
const maxFile = 4 << 20

// realms reads krb5.conf. A file that was not named explicitly may be missing.
func (c *Config) realms() (*krbconfig.Config, error) {
	sections := make(map[string][]string)
	named := cmp.Or(c.System["java.security.krb5.conf"], os.Getenv("KRB5_CONFIG"))
	for _, name := range filepath.SplitList(cmp.Or(named, "/etc/krb5.conf")) {
		if err := c.readProfile(name, sections, 0); err != nil && (named != "" || !errors.Is(err, fs.ErrNotExist)) {
			return nil, fmt.Errorf("reading the Kerberos configuration: %w", err)
		}
	}
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(sections)) {
		fmt.Fprintf(&text, "%s\n%s\n", name, strings.Join(sections[name], "\n"))
	}
	conf, err := parseProfile(text.String())
	if err != nil {
		return nil, fmt.Errorf("invalid Kerberos configuration %s: %w", cmp.Or(named, "/etc/krb5.conf"), err)
	}
	realm := c.System["java.security.krb5.realm"]
	kdc := c.System["java.security.krb5.kdc"]
	if realm != "" && kdc != "" {
		if !strings.Contains(kdc, ":") {
			kdc += ":88"
		}
		conf.LibDefaults.DefaultRealm = realm
		conf.Realms = []krbconfig.Realm{{Realm: realm, KDC: []string{kdc}}}
	}
	return conf, nil
}

func parseProfile(text string) (conf *krbconfig.Config, err error) {
	defer recoverMalformed(&err)
	conf, err = krbconfig.NewFromString(text)
	if errors.As(err, new(krbconfig.UnsupportedDirective)) { // Kerberos 4 settings
		err = nil
	}
	return conf, err
}

// readProfile adds the lines of a krb5.conf to sections. gokrb5 cannot follow includes or merge
// sections, and fails on values of settings that it does not use, so those are left out.
func (c *Config) readProfile(name string, sections map[string][]string, depth int) error {
	text, err := vfs.ReadFile(c.FS, name, maxFile)
	if err != nil {
		return err
	}
	if depth > 8 {
		return fmt.Errorf("%s: includes are nested more than 8 deep", name)
	}
	used := []string{
		"default_realm", "dns_lookup_kdc", "udp_preference_limit", "clockskew", "default_tkt_enctypes",
		"default_tgs_enctypes",
	}
	section := ""
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		key, _, _ := strings.Cut(line, "=")
		switch words := strings.Fields(line); {
		case len(words) == 2 && words[0] == "include":
			err = c.readProfile(words[1], sections, depth+1)
		case len(words) == 2 && words[0] == "includedir":
			entries, _ := c.FS.ReadDir(words[1]) // containers often lack the directory
			for _, e := range entries {
				if n := e.Name(); !e.IsDir() && (!strings.Contains(n, ".") || strings.HasSuffix(n, ".conf")) {
					err = errors.Join(err, c.readProfile(filepath.Join(words[1], n), sections, depth+1))
				}
			}
		case strings.HasPrefix(line, "["):
			section = line
		case section == "[realms]", section == "[domain_realm]",
			section == "[libdefaults]" && slices.Contains(used, strings.TrimSpace(key)):
			sections[section] = append(sections[section], line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// principal splits the option principal into its name and realm.
func (c *Config) principal(conf *krbconfig.Config) (name, realm string, err error) {
	name, realm, _ = strings.Cut(c.Options["principal"], "@")
	if realm = cmp.Or(realm, conf.LibDefaults.DefaultRealm); name == "" || realm == "" {
		return "", "", fmt.Errorf("invalid Kerberos principal %q: expected name@REALM or name/host@REALM",
			c.Options["principal"])
	}
	return name, realm, nil
}

// keytab reads the option keyTab, and checks that it has an AES key for a principal.
func (c *Config) keytab(name, realm string) (kt *keytab.Keytab, err error) {
	path := strings.TrimPrefix(strings.TrimPrefix(c.Options["keyTab"], "FILE:"), "file:")
	data, err := vfs.ReadFile(c.FS, path, maxFile)
	if err != nil {
		return nil, fmt.Errorf("keytab: %w", err)
	}
	defer recoverMalformed(&err)
	if kt = keytab.New(); kt.Unmarshal(data) != nil { // the library's error can contain keys
		return nil, fmt.Errorf("%s is not a valid keytab", path)
	}
	var found []string
	for _, e := range kt.Entries {
		if checkEncryption(e.Key.KeyType) == nil {
			found = append(found, strings.Join(e.Principal.Components, "/")+"@"+e.Principal.Realm)
		}
	}
	if !slices.Contains(found, name+"@"+realm) {
		return nil, fmt.Errorf("keytab %s has no AES key for %s@%s; it has AES keys for %v",
			path, name, realm, slices.Compact(found))
	}
	return kt, nil
}
