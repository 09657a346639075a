package vfs

func readOnce(f File) File { return f }
