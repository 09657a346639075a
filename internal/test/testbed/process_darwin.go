package testbed

import "syscall"

// killWithParent does nothing: macOS has no parent-death signal.
func killWithParent(*syscall.SysProcAttr) {}
