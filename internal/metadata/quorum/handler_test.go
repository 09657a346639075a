package quorum

import "testing"

func TestShortInputDoesNotAllocateItsClaimedLength(t *testing.T) {
	f := &fields{b: []byte{0, 0x10, 0, 0}}
	if got := f.take(int(f.u32())); !f.bad || len(got) > 16 {
		t.Errorf("got %d bytes, and bad is %v", len(got), f.bad)
	}
}
