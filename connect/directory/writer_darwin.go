package directory

import "os"

// hasWriter cannot tell whether a program has the file open for writing, because macOS has no leases for programs.
func hasWriter(*os.File) (isOpen, isKnown bool) { return false, false }
