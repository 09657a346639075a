package reshape

// Int64 returns a value of any of Connect's integer types.
func Int64(value any) (_ int64, isInteger bool) {
	switch v := value.(type) {
	case int64:
		return v, true
	case int32:
		return int64(v), true
	case int16:
		return int64(v), true
	case int8:
		return int64(v), true
	}
	return 0, false
}
