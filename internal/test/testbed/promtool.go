package testbed

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

// Promtool returns the path of Prometheus's promtool, which conda-forge's package lacks. Unless it is installed, it is
// unpacked from Debian's package. Installing that would need root, and start a server.
func Promtool(tb testing.TB) string {
	tb.Helper()
	suite.System(tb)
	if Installed("promtool") || !Installed("apt-get", "apt-cache", "dpkg-deb") {
		return Program(tb, "promtool")
	}
	dir := Cached(tb, "promtool", func(dir string) {
		name := "promtool"
		if exec.Command("apt-cache", "show", name).Run() != nil { // Debian 12 has it in the server's package
			name = "prometheus"
		}
		download := exec.Command("apt-get", "download", name)
		download.Dir = tb.TempDir()
		Run(tb, download)
		files, err := os.ReadDir(download.Dir)
		check(tb, err)
		for _, file := range files {
			Run(tb, exec.Command("dpkg-deb", "--extract", filepath.Join(download.Dir, file.Name()), dir))
		}
	})
	return filepath.Join(dir, "usr", "bin", "promtool")
}
