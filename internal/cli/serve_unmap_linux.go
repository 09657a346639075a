package cli

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// unmapInitPages removes the executable's unmodified pages from the resident set. Go initializes
// every linked library at start, and the kernel maps 64 KB or more around each page that this
// touches, mostly for connectors that a node never runs. Pages in use return from the page cache.
// This is only advice to the kernel, so errors are ignored.
func unmapInitPages() {
	exe, err := os.Executable()
	if err != nil {
		return
	}
	smaps, _ := os.ReadFile("/proc/self/smaps")
	for _, m := range unmodifiedMappings(string(smaps), exe) {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, m.start, m.end-m.start, unix.MADV_DONTNEED)
	}
}

type addressRange struct{ start, end uintptr }

// unmodifiedMappings returns the read-only mappings of a file that have no private page, such as one
// with a relocation or a debugger's breakpoint. Unmapping such a page would lose its contents.
func unmodifiedMappings(smaps, file string) (found []addressRange) {
	var current addressRange
	var clean bool
	for line := range strings.Lines(smaps) {
		switch f := strings.Fields(line); {
		case len(f) < 2:
		case !strings.HasSuffix(f[0], ":"): // the first line of a mapping
			from, to, _ := strings.Cut(f[0], "-")
			start, startErr := strconv.ParseUint(from, 16, 64)
			end, endErr := strconv.ParseUint(to, 16, 64)
			current = addressRange{uintptr(start), uintptr(end)}
			clean = startErr == nil && endErr == nil && (f[1] == "r--p" || f[1] == "r-xp") &&
				strings.HasSuffix(line, " "+file+"\n")
		case f[0] == "Anonymous:":
			clean = clean && f[1] == "0"
		case f[0] == "Swap:" && f[1] == "0" && clean: // follows Anonymous
			found = append(found, current)
		}
	}
	return found
}
