package feature

// OfRelease returns the levels of a new cluster at a metadata.version, in the order of Defaults.
// They are the levels that kafka-storage format --release-version writes.
func OfRelease(metadata int16) []Level {
	out := []Level{{MetadataVersion, metadata}}
	for _, f := range []struct {
		Level
		since int16 // the first metadata.version with this default
	}{
		{Level{EligibleLeaderVersion, 1}, 26},
		{Level{GroupVersion, 1}, 22},
		{Level{ShareVersion, 1}, 28},
		{Level{ShareVersion, 2}, 31},
		{Level{StreamsVersion, 1}, 29},
		{Level{TransactionVersion, 2}, 24},
	} {
		switch last := &out[len(out)-1]; {
		case metadata < f.since:
		case last.Name == f.Name:
			*last = f.Level
		default:
			out = append(out, f.Level)
		}
	}
	return out
}
