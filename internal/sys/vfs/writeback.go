package vfs

// StartWriteback starts to write f's unsynced data to the device, without waiting for it. It makes nothing durable,
// but shortens the Sync that follows, which also reports any error. It does nothing on a platform without such a call.
func StartWriteback(f File) {
	file := f.OSFile()
	if file == nil {
		return
	}
	if w := watchOf(f); w != nil { // the call blocks while the device's queue is full
		defer w.start().end()
	}
	startWriteback(file)
}
