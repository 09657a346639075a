package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

const debDescription = `Kafka-compatible event streaming platform in one static binary
Ottla is a broker, a controller and a command line that work with Apache
Kafka's clients, tools, configuration files and log directories.`

// object is a mapping in nFPM's YAML configuration. It is encoded as JSON, which is valid YAML.
type object = map[string]any

// deb returns the Debian package for p, built by nFPM from the content of p's archive and
// the files in release/deb.
func (b *builder) deb(p platform, content files) ([]byte, error) {
	fmt.Fprintf(b.progress, "packaging the .deb for %s with nFPM\n", p)
	own := filepath.Join(b.root, "release", "deb")
	tree, err := debLayout(content)
	if err != nil {
		return nil, err
	}
	for name, target := range map[string]string{
		"ottla.service": "usr/lib/systemd/system", "server.properties": "etc/ottla",
	} {
		if tree[path.Join(target, name)], err = os.ReadFile(filepath.Join(own, name)); err != nil {
			return nil, err
		}
	}
	stage := filepath.Join(b.work, "deb_"+p.arch)
	config, err := json.Marshal(object{
		"name":             "ottla",
		"platform":         p.os,
		"arch":             p.arch,
		"version":          debianVersion(b.version),
		"version_schema":   "none",
		"section":          "net",
		"maintainer":       "The Ottla authors",
		"license":          "Apache-2.0",
		"description":      debDescription,
		"depends":          []string{"passwd"},
		"mtime":            b.time,
		"disable_globbing": true,
		"contents":         debContents(stage, tree),
		"scripts": object{
			"postinstall": filepath.Join(own, "postinst"),
			"preremove":   filepath.Join(own, "prerm"),
			"postremove":  filepath.Join(own, "postrm"),
		},
	})
	if err != nil {
		return nil, err
	}
	tree["nfpm.json"] = config
	if err := tree.write(stage); err != nil {
		return nil, err
	}
	target := filepath.Join(stage, "ottla.deb")
	env := append(hostPlatform().env(), fmt.Sprint("SOURCE_DATE_EPOCH=", b.time.Unix()))
	if _, err := run(
		filepath.Join(b.root, "release", "nfpm"), env, "go", "tool", "nfpm", "package",
		"--config", filepath.Join(stage, "nfpm.json"), "--target", target,
	); err != nil {
		return nil, err
	}
	return os.ReadFile(target)
}

// debLayout moves the files of an archive to the paths where Debian expects them.
func debLayout(content files) (files, error) {
	const doc = "usr/share/doc/ottla/"
	special := map[string]string{
		"ottla":                  "usr/bin/ottla",
		"completions/ottla.bash": "usr/share/bash-completion/completions/ottla",
		"completions/_ottla":     "usr/share/zsh/vendor-completions/_ottla",
		"completions/ottla.fish": "usr/share/fish/vendor_completions.d/ottla.fish",
	}
	// Minimal systems delete everything in /usr/share/doc except the copyright files.
	tree := files{doc + "copyright": slices.Concat(content["LICENSE"], []byte("\n"), content[noticesFile])}
	for name, data := range content {
		var err error
		if target, ok := special[name]; ok {
			tree[target] = data
		} else if !strings.HasPrefix(name, "man/") {
			tree[doc+name] = data
		} else if tree["usr/share/"+name+".gz"], err = compress(data); err != nil {
			return nil, err
		}
	}
	return tree, nil
}

// debContents returns nFPM's list of package contents for the files in tree, which are stored in
// the directory stage.
func debContents(stage string, tree files) []object {
	var contents []object
	for _, name := range tree.names() {
		kind := "file"
		mode := 0o644
		if name == "usr/bin/ottla" {
			mode = 0o755
		} else if strings.HasPrefix(name, "etc/") {
			kind = "config|noreplace"
		}
		contents = append(contents, object{
			"src": filepath.Join(stage, name), "dst": "/" + name, "type": kind, "file_info": object{"mode": mode},
		})
	}
	return contents
}
