package vfs

// ReadOnce returns f for a pass over data that no one is expected to read again soon. Its reads use the
// pages that are cached, and leave no others in the page cache, where they would displace more useful
// ones. They have no readahead, so they should be large. That also holds for f itself from now on.
// If the platform cannot do this, ReadOnce returns f.
func ReadOnce(f File) File {
	if f.OSFile() == nil {
		return f
	}
	return readOnce(f)
}
