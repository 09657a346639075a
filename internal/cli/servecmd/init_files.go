package servecmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
)

// This file reads and writes the directory of `ottla init`, and the administrator's profile.

const (
	planFile  = "cluster.json"
	adminFile = administrator + ".properties"
	caKeyFile = "ca.key"
)

func (c *initCommand) path(names ...string) string {
	return filepath.Join(c.dir, filepath.Join(names...))
}

func (c *initCommand) readPlan() (exists bool, _ error) {
	stored, err := os.ReadFile(c.path(planFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := json.Unmarshal(stored, &c.plan); err != nil {
		return false, fmt.Errorf("%s: %w", c.path(planFile), err)
	}
	if c.plan.Version != planVersion && c.plan.Version != planVersionWithGaps || len(c.plan.controllers()) == 0 {
		return false, fmt.Errorf("%s is not from ottla init, or is from a newer release", c.path(planFile))
	}
	return true, nil
}

// checkEmpty accepts a directory with nothing but a CA, which then signs the certificates.
func (c *initCommand) checkEmpty() error {
	entries, err := os.ReadDir(c.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, entry := range entries {
		if name := entry.Name(); name != caFile && name != caKeyFile {
			return fmt.Errorf("%s is not empty (it has %s); specify a new directory", c.dir, name)
		}
	}
	return err
}

// writeFiles returns the nodes that had no properties before.
func (c *initCommand) writeFiles(ctx context.Context) (created []plannedNode, err error) {
	err = c.checkIssue(ctx) // before the plan lists a node or a name that cannot get a certificate
	if err == nil && c.adminPassword != "" {
		err = c.writeSecrets()
	}
	if err == nil && c.change != nil {
		err = c.readdressFiles() // before the plan, so that a run that fails here can be repeated
	}
	if err == nil && c.beforeGrowth != nil {
		err = c.growFiles()
	}
	if err == nil && c.denies() {
		err = c.denyInFiles()
	}
	if err == nil && (c.adminPassword != "" || c.add || c.denies() || c.renames()) {
		err = c.writePlan()
	}
	isMissing := func(n plannedNode) bool { return command.IsMissing(c.path(n.name(), serverFile)) }
	if err == nil && slices.ContainsFunc(c.plan.Nodes, isMissing) {
		c.files, err = c.readNodeFiles()
	}
	if err != nil {
		return nil, err
	}
	for _, n := range c.plan.Nodes {
		note := ""
		switch {
		case isMissing(n):
			created = append(created, n)
		case c.isReplaced(n):
			note = " (new address and certificate)"
		case slices.Contains(c.readdressed, n.ID):
			note = " (new controller.quorum.voters)"
		case c.reissues(n), command.IsMissing(c.path(n.name(), keystoreFile)):
			note = " (new certificate)"
		default:
			note = " (exists)"
		}
		if err := c.writeNode(n); err != nil {
			return nil, err
		}
		fmt.Fprintf(c.Out, "%s: the files of the node at %s%s\n", c.path(n.name()), n.address(clientPort), note)
	}
	return created, cmp.Or(c.recordOnlyController(), c.writeScraper())
}

func (c *initCommand) writePlan() error {
	stored, _ := json.MarshalIndent(c.plan, "", "  ") // strings and numbers cannot fail
	return create(c.path(planFile), append(stored, '\n'), 0o600, true)
}

// reissues reports whether this run replaces a node's certificate.
func (c *initCommand) reissues(n plannedNode) bool {
	isNamed := func(text string) bool {
		at, _ := c.plan.find(text) // rename has found it
		return c.plan.Nodes[at].ID == n.ID
	}
	return c.renew || c.isReplaced(n) || c.renames() && (len(c.hosts) == 0 || slices.ContainsFunc(c.hosts, isNamed))
}

func adminSettings(servers, password string, ca []byte) []byte {
	return command.ClientSettings{
		Servers:   servers,
		Protocol:  "SASL_SSL",
		Mechanism: config.ScramSHA512,
		User:      administrator,
		Password:  password,
		CA:        string(ca),
	}.Properties()
}

// writeSecrets creates the directory of a new cluster, with the files that stay with the administrator.
func (c *initCommand) writeSecrets() error {
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	if _, err := c.authority.loadOrCreateCA(command.Host{Out: io.Discard}); err != nil {
		return err
	}
	settings := adminSettings(c.plan.addresses("", clientPort), c.adminPassword, c.authority.ca.CertificatePEM())
	if err := create(c.path(adminFile), settings, 0o600, false); err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "%s: the CA key, the backup key and the password of %s; keep it private, and keep a copy\n",
		c.path(), administrator)
	return create(c.path(".gitignore"), []byte("# This directory holds secrets.\n*\n"), 0o644, false)
}

// loadCA never creates a CA, whose certificates the running nodes would reject.
func (c *initCommand) loadCA() error {
	for _, name := range []string{caFile, caKeyFile} {
		if command.IsMissing(c.path(name)) {
			return fmt.Errorf("%s is missing; put it back, because only the cluster's CA can issue certificates, or %s",
				c.path(name), c.authority.remedy())
		}
	}
	_, err := c.authority.loadOrCreateCA(c.Host)
	return err
}

// writeNode writes the files that a node's directory lacks.
func (c *initCommand) writeNode(n plannedNode) error {
	if err := os.MkdirAll(c.path(n.name()), 0o700); err != nil {
		return err
	}
	for _, file := range []struct {
		name    string
		replace bool
		content func() ([]byte, error)
	}{
		{name: keystoreFile, replace: c.reissues(n), content: func() ([]byte, error) { return c.issue(n) }},
		{name: caFile, content: func() ([]byte, error) { return os.ReadFile(c.path(caFile)) }},
		{name: serverFile, content: func() ([]byte, error) { return c.newProperties(n) }},
	} {
		path := c.path(n.name(), file.name)
		if !file.replace && !command.IsMissing(path) {
			continue
		}
		content, err := file.content()
		if err != nil {
			return err
		}
		if err := create(path, content, 0o600, true); err != nil {
			return err
		}
	}
	return nil
}

func (c *initCommand) issue(n plannedNode) ([]byte, error) {
	if err := c.loadCA(); err != nil {
		return nil, err
	}
	return c.authority.sign(nodeSubject, c.plan.certificateNames(n), c.authority.validity())
}

func (c *initCommand) adminProfile() (command.Profile, error) {
	dir, err := filepath.Abs(c.dir)
	return command.Profile{
		Servers:     c.plan.addresses("", clientPort),
		Config:      filepath.Join(dir, adminFile),
		Dir:         dir,
		RegistryURL: c.plan.serviceURLs("registry", registryPort),
		ConnectURL:  c.plan.serviceURLs("connect", connectPort),
	}, err
}

// checkProfile keeps the profile of another cluster from being replaced. A profile whose directory has been moved or
// deleted no longer works, so it may be.
func (c *initCommand) checkProfile() error {
	wanted, err := c.adminProfile()
	if err != nil {
		return err
	}
	all, err := command.ReadProfiles()
	existing, exists := all.Profiles[c.plan.Profile]
	isLeftOver := filepath.Base(existing.Config) == adminFile && command.IsMissing(existing.Config)
	if exists && existing.Config != wanted.Config && !isLeftOver {
		return fmt.Errorf("profile %s already exists, for %s; choose another name with --profile, or remove it with "+
			"`ottla profile remove`", c.plan.Profile, cmp.Or(existing.Config, existing.Servers))
	}
	return err
}

// saveProfile makes the profile the default only if it is new and there is no default, so that commands which go to
// another profile's cluster keep going there.
func (c *initCommand) saveProfile() (isDefault bool, _ error) {
	wanted, err := c.adminProfile()
	if err != nil {
		return false, err
	}
	if command.IsMissing(wanted.Config) {
		c.Warn("no profile is saved, because %s is missing; put it back from a copy of the directory, "+
			"or get a new password with --reset-password", c.path(adminFile))
		return false, nil
	}
	name := c.plan.Profile
	err = command.ChangeProfiles(func(all *command.Profiles) error {
		if _, exists := all.Profiles[name]; !exists {
			all.Used = cmp.Or(all.Used, name)
		}
		all.Profiles[name] = wanted
		isDefault = all.Used == name
		return nil
	})
	if err != nil {
		return false, err
	}
	role := "not the default"
	if isDefault {
		role = "the default, so commands now go to this cluster"
	}
	fmt.Fprintf(c.Out, "profile %s: logs in with %s; it is %s\n", name, c.path(adminFile), role)
	return isDefault, nil
}
