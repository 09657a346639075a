package vfs

// ShrinkStep returns the number of bytes by which f may be truncated at a time once it is Unreachable, in
// order to free its blocks gradually. Every new size must be a multiple of it. It returns 0 on file
// systems other than ext4.
func ShrinkStep(f File) int64 {
	if f.OSFile() == nil {
		return 0
	}
	return shrinkStep(f.OSFile())
}

// Unreachable reports whether it is certain that f is the only way to read its file: the file has no name,
// such as a backup's hard link, and no process has opened it a second time.
func Unreachable(f File) bool { return f.OSFile() != nil && unreachable(f.OSFile()) }
