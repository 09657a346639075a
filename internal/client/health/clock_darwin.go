package health

// clockSynchronized always returns true, because the clock's synchronization state is not checked
// on macOS.
func clockSynchronized() bool { return true }
