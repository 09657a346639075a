package cli

import (
	"slices"
	"testing"
)

func TestOnlyUnmodifiedPagesOfTheExecutableAreUnmapped(t *testing.T) {
	mapping := func(header, anonymous, swap string) string {
		return header + "\nRss: 64 kB\nAnonymous: " + anonymous + " kB\nSwap: " + swap +
			" kB\nSwapPss: 0 kB\nVmFlags: rd mr\n"
	}
	smaps := mapping("1000-2000 r-xp 00000000 fe:00 7   /my bin/ottla", "0", "0") +
		mapping("2000-3000 r--p 00001000 fe:00 7   /my bin/ottla", "0", "0") +
		mapping("3000-4000 r--p 00002000 fe:00 7   /my bin/ottla", "4", "0") + // relocated
		mapping("4000-5000 r--p 00003000 fe:00 7   /my bin/ottla", "0", "4") + // relocated, then swapped out
		mapping("5000-6000 rw-p 00004000 fe:00 7   /my bin/ottla", "0", "0") +
		mapping("6000-7000 r--p 00000000 fe:00 8   /data/0.index", "0", "0") +
		mapping("7000-8000 r--p 00000000 00:00 0", "0", "0")
	want := []addressRange{{0x1000, 0x2000}, {0x2000, 0x3000}}
	if got := unmodifiedMappings(smaps, "/my bin/ottla"); !slices.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}
