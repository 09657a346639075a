// Command release builds Ottla's release files from a Git checkout:
//
//	go run ./release [-host] [-o DIR]
//
// It writes a .tar.gz archive for each supported platform, a .deb package for each Linux
// platform, and SHA256SUMS. The same commit and Go version produce the same bytes.
// docs/internals/releasing.md describes the procedure.
//
// The tests in this directory install those files and run the deployments in deploy/.
package main

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

const checksumFile = "SHA256SUMS"

// A platform is an operating system and architecture for which a release binary is built.
type platform struct{ os, arch string }

func (p platform) String() string { return p.os + "/" + p.arch }

// env returns the environment variables for building for platform p. It overrides any of the
// caller's settings that would change the binary or raise its CPU requirements.
func (p platform) env() []string {
	return []string{
		"GOOS=" + p.os, "GOARCH=" + p.arch, "CGO_ENABLED=0", "GOAMD64=v1", "GOARM64=v8.0", "GOWORK=off",
		"GOFLAGS=-trimpath -buildvcs=false",
	}
}

func supportedPlatforms() []platform {
	return []platform{{"linux", "amd64"}, {"linux", "arm64"}, {"darwin", "amd64"}, {"darwin", "arm64"}}
}

func hostPlatform() platform { return platform{runtime.GOOS, runtime.GOARCH} }

func main() {
	hostOnly := flag.Bool("host", false, "build only for this machine's platform")
	out := flag.String("o", "dist", "output `directory`; the files of an earlier release in it are replaced")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "release: unexpected argument %q\n", flag.Arg(0))
		flag.Usage()
		os.Exit(2)
	}
	platforms := supportedPlatforms()
	if *hostOnly {
		platforms = []platform{hostPlatform()}
	}
	if err := release(".", *out, platforms, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

// A builder holds the state that is shared by the builds for all platforms of one release.
type builder struct {
	source
	work     string // temporary directory
	progress io.Writer
}

// release builds the release files from the Git checkout that contains dir. It modifies the output
// directory only after every file has been built.
func release(dir, out string, platforms []platform, progress io.Writer) error {
	if !slices.Contains(supportedPlatforms(), hostPlatform()) {
		return fmt.Errorf("unsupported platform %s: build the release on one of %v",
			hostPlatform(), supportedPlatforms())
	}
	src, err := readSource(dir)
	if err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "ottla-release")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	b := &builder{source: src, work: work, progress: progress}
	common, err := b.commonFiles()
	if err != nil {
		return err
	}
	built := files{}
	for _, p := range platforms {
		if err := b.pack(p, common, built); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
	}
	var sums bytes.Buffer
	for _, name := range built.names() {
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(built[name]), name)
	}
	built[checksumFile] = sums.Bytes()
	if err := errors.Join(removeRelease(out), built.write(out)); err != nil {
		return err
	}
	for _, name := range built.names() {
		fmt.Fprintln(progress, "wrote", filepath.Join(out, name))
	}
	return nil
}

// pack adds the .tar.gz archive for platform p to the built files, and also the Debian package if p
// is a Linux platform.
func (b *builder) pack(p platform, common, built files) error {
	binary, err := b.compile(p)
	if err != nil {
		return err
	}
	content := files{}
	content.add("", common)
	if content["ottla"], err = os.ReadFile(binary); err != nil {
		return err
	}
	if content[noticesFile], err = b.notices(p); err != nil {
		return err
	}
	name := fmt.Sprintf("ottla_%s_%s_%s", strings.TrimPrefix(b.version, "v"), p.os, p.arch)
	if built[name+".tar.gz"], err = archive(name, content, b.time); err != nil || p.os != "linux" {
		return err
	}
	built[fmt.Sprintf("ottla_%s_%s.deb", debianVersion(b.version), p.arch)], err = b.deb(p, content)
	return err
}

// compile builds the binary for p, once, and returns its path.
func (b *builder) compile(p platform) (string, error) {
	binary := filepath.Join(b.work, p.os+"_"+p.arch, "ottla")
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	fmt.Fprintf(b.progress, "compiling ottla %s for %s\n", b.version, p)
	ldflags := fmt.Sprintf("-ldflags=-s -w -X %[1]s.releaseVersion=%[2]s -X %[1]s.releaseCommit=%[3]s",
		"ottla.dev/ottla/internal/sys/build", b.version, b.commit)
	// With the profile, every dependency is compiled again for each platform, so the compiler trades memory for time.
	env := append(p.env(), "GOGC=400")
	_, err := run(b.root, env, "go", "build", ldflags, "-pgo=cmd/ottla/release.pgo", "-o", binary, "./cmd/ottla")
	return binary, err
}

// commonFiles returns the files that are the same in every release archive: the documentation, and
// the man pages and shell completions, which are generated by running the binary built for this
// machine.
func (b *builder) commonFiles() (files, error) {
	binary, err := b.compile(hostPlatform())
	if err != nil {
		return nil, err
	}
	if _, err := run(b.work, nil, binary, "man", "man/man1"); err != nil {
		return nil, err
	}
	common := files{}
	if err := common.read(b.work, "man"); err != nil {
		return nil, err
	}
	for shell, name := range map[string]string{"bash": "ottla.bash", "zsh": "_ottla", "fish": "ottla.fish"} {
		script, err := run(b.work, nil, binary, "completion", shell)
		if err != nil {
			return nil, err
		}
		common["completions/"+name] = []byte(script + "\n")
	}
	return common, common.read(
		b.root,
		"LICENSE", "README.md",
		"CHANGELOG.md", "SECURITY.md",
		"docs/users", "deploy",
		"release/deb/ottla.service", "release/deb/server.properties",
	)
}

// removeRelease deletes the files that an earlier run listed in dir's checksum file, so that
// a pattern such as dist/ottla_*.deb matches one version. Other files are kept.
func removeRelease(dir string) error {
	sums, err := os.ReadFile(filepath.Join(dir, checksumFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	for line := range strings.Lines(string(sums)) {
		_, name, _ := strings.Cut(strings.TrimSpace(line), "  ")
		if !strings.HasPrefix(name, "ottla_") || name != filepath.Base(name) {
			continue
		}
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// run runs a command in dir with additional environment variables and returns its trimmed
// standard output. The error includes its standard error.
func run(dir string, env []string, name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...) //nolint:gosec // git, go and the binary that was just built
	var stderr bytes.Buffer
	cmd.Dir = dir
	cmd.Stderr = &stderr
	cmd.Env = append(cmd.Environ(), env...)
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(out)), err
}
