package awskeys

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"
)

// This file reads the two files that Amazon's tools share: ~/.aws/config and ~/.aws/credentials.

const defaultProfile = "default"

// A section has the settings below one heading. The nested setting endpoint_url of s3 has the key "s3.endpoint_url".
type section map[string]string

// parseSections returns the sections of a file by their headings, such as "profile shop".
func parseSections(text []byte) map[string]section {
	all := map[string]section{}
	current := section{}
	parent := "" // the setting without a value, below which others are nested
	parentIndent := 0
	for line := range strings.Lines(string(text)) {
		content := strings.TrimSpace(line)
		if rest, isHeading := strings.CutPrefix(content, "["); isHeading {
			heading, _, _ := strings.Cut(rest, "]")
			heading = strings.Join(strings.Fields(strings.NewReplacer(`"`, "", "'", "").Replace(heading)), " ")
			if all[heading] == nil {
				all[heading] = section{}
			}
			current = all[heading]
			parent = ""
			continue
		}
		at := strings.IndexAny(content, "=:")
		if at < 0 || content[0] == '#' || content[0] == ';' {
			continue
		}
		key := strings.ToLower(strings.TrimSpace(content[:at]))
		value := strings.TrimSpace(content[at+1:])
		switch indent := strings.Index(line, content); {
		case parent != "" && indent > parentIndent:
			key = parent + "." + key
		case value == "":
			parent = key
			parentIndent = indent
		default:
			parent = ""
		}
		current[key] = value
	}
	return all
}

// sharedFiles has the sections of both files. A file that cannot be read has none.
type sharedFiles struct {
	config, credentials map[string]section
	// The errors in reading the files.
	configErr, credentialsErr error
}

func (m Machine) readShared() (files sharedFiles) {
	files.config, files.configErr = m.readSections(m.Getenv("AWS_CONFIG_FILE"), "config")
	files.credentials, files.credentialsErr = m.readSections(m.Getenv("AWS_SHARED_CREDENTIALS_FILE"), "credentials")
	return files
}

// readSections reads the file that a variable has named, or else a file of ~/.aws.
func (m Machine) readSections(named, usual string) (map[string]section, error) {
	path, isInHome := strings.CutPrefix(cmp.Or(named, "~/.aws/"+usual), "~/")
	if isInHome {
		if m.Getenv("HOME") == "" {
			return nil, errors.New("HOME is not set")
		}
		path = filepath.Join(m.Getenv("HOME"), path)
	}
	text, err := m.ReadFile(path)
	return parseSections(text), err
}

// profile returns the settings of a name in both files, or nil if neither file has the name.
func (files sharedFiles) profile(name string) (merged profile) {
	parts := []section{files.config["profile "+name], files.credentials[name]} // the later one takes precedence
	if name == defaultProfile {
		parts = append([]section{files.config[name]}, parts...)
	}
	for _, part := range parts {
		if part != nil && merged == nil {
			merged = profile{}
		}
		maps.Copy(merged, part)
	}
	return merged
}

// namedProfile returns the name of the profile that the variables select, or "".
func (m Machine) namedProfile() string {
	return cmp.Or(m.Getenv("AWS_PROFILE"), m.Getenv("AWS_DEFAULT_PROFILE"))
}

func (m Machine) profileName() string { return cmp.Or(m.namedProfile(), defaultProfile) }

// selected returns the profile that is in use, or nil. Profile reports the files that cannot be read.
func (m Machine) selected() profile { return m.readShared().profile(m.profileName()) }

// checkConfig fails if AWS_CONFIG_FILE names a file that exists and cannot be read.
func (m Machine) checkConfig(files sharedFiles) error {
	if err := files.configErr; err != nil && m.Getenv("AWS_CONFIG_FILE") != "" && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot read the AWS config file: %w", err)
	}
	return nil
}
