package cli

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/textfile"
)

// This file writes the client settings of `ottla app create`.

// content returns what the command prints, or writes to --file. It stores the CA certificate if the result names it.
func (c *appCommand) content(s command.ClientSettings) ([]byte, error) {
	info, err := os.Lstat(c.file)
	switch exists := err == nil; {
	case exists && c.newPassword && info.Mode().IsRegular():
		return c.withNewPassword(s.Password)
	case exists:
		return nil, fmt.Errorf("%s already exists; specify another --file", c.file)
	case c.format == "json" || c.format == "" && filepath.Ext(c.file) == ".json":
		return s.JSON(), nil
	case c.format == "librdkafka":
		caFile, err := c.storeCA(s.CA)
		return s.Librdkafka(caFile), err
	}
	return s.Properties(), nil
}

// storeCA writes the CA certificate, if there is any, next to --file. It returns an absolute path, because librdkafka
// resolves a relative path in the working directory.
func (c *appCommand) storeCA(certificate string) (string, error) {
	if certificate == "" {
		return "", nil
	}
	if c.file == "" {
		return "", command.UsageErrorf("--format librdkafka needs --file, to store the CA certificate next to it")
	}
	path, err := filepath.Abs(c.file + ".ca.pem")
	if err != nil {
		return "", err
	}
	// An attempt that failed later may have left the same certificate.
	if stored, err := os.ReadFile(path); err == nil && string(stored) != certificate {
		return "", fmt.Errorf("%s already exists; specify another --file", path)
	}
	if err := os.WriteFile(path, []byte(certificate), 0o600); err != nil {
		return "", fmt.Errorf("--file: %w", err)
	}
	fmt.Fprintf(c.Err, "%s: the CA certificate\n", path)
	return path, nil
}

// withNewPassword returns the existing --file with only its password replaced, because applications add their own
// settings to it. It rejects the file of another user, which may be the only copy of that user's password.
func (c *appCommand) withNewPassword(password string) ([]byte, error) {
	text, err := os.ReadFile(c.file)
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return nil, fmt.Errorf("--file: %w", err)
	}
	props, _ := clientfile.ParseText(text) // a file that cannot be parsed names no user
	user := props["sasl.username"]
	old := props["sasl.password"]
	if login, err := config.ParseJAAS(props["sasl.jaas.config"]); err == nil {
		user = login.Options["username"]
		old = login.Options["password"]
	}
	if user != c.name {
		return nil, fmt.Errorf("%s has the login of %s, not of %s; specify another --file",
			c.file, cmp.Or(user, "no user"), c.name)
	}
	// A password that a person chose could also be part of another value, or be written with escapes.
	if !regexp.MustCompile(`^[A-Z2-7]{26,}$`).MatchString(old) || !bytes.Contains(text, []byte(old)) {
		return nil, fmt.Errorf("the password in %s is not from this command; specify another --file", c.file)
	}
	return bytes.ReplaceAll(text, []byte(old), []byte(password)), nil
}

// deliver prints or stores the settings if apply succeeds. It tries the directory of the file first, because a password
// that has been set but not stored is lost.
func (c *appCommand) deliver(content []byte, apply func() error) error {
	if c.file == "" {
		if err := apply(); err != nil {
			return err
		}
		_, err := c.Out.Write(content)
		return err
	}
	pending, err := os.CreateTemp(filepath.Dir(c.file), filepath.Base(c.file)+".*")
	if err != nil {
		return fmt.Errorf("--file: %w", err)
	}
	_, err = pending.Write(content)
	if err = errors.Join(err, pending.Close()); err == nil {
		err = apply()
	}
	if err != nil {
		return errors.Join(err, os.Remove(pending.Name()))
	}
	if err := os.Rename(pending.Name(), c.file); err != nil {
		return fmt.Errorf("the settings remain in %s: %w", pending.Name(), err)
	}
	fmt.Fprintf(c.Err, "%s: the client settings, with the password\n", c.file)
	return nil
}
