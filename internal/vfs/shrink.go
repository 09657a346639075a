package vfs

// ShrinkStep returns the number of bytes by which a removed file may be truncated at a time, in order to
// free its blocks gradually. Every new size must be a multiple of it.
//
// It returns 0 if anyone could notice a truncation: f still has a name, such as a backup's hard link, or
// any process has it open through another descriptor. It also returns 0 on file systems other than ext4.
func ShrinkStep(f File) int64 {
	file := f.OSFile()
	if file == nil {
		return 0
	}
	return shrinkStep(file)
}
