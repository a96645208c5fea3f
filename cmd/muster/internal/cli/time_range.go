package cli

import (
	"time"
)

// TimeRange converts the local times in --since and --until for the API, which understands the
// other forms itself. A time of day means its last occurrence before now. But if since is a local
// time, a time of day in until means its first occurrence after since.
func TimeRange(since, until string, now time.Time) (from, to string) {
	latest := now
	convert := func(text string) string {
		for _, layout := range []string{"15:04", "15:04:05", "2006-01-02", "2006-01-02 15:04", "2006-01-02 15:04:05"} {
			at, err := time.ParseInLocation(layout, text, now.Location())
			if err != nil {
				continue
			}
			if at.Year() == 0 { // The text is only a time of day.
				year, month, day := latest.Date()
				at = time.Date(year, month, day, at.Hour(), at.Minute(), at.Second(), 0, now.Location())
				if at.After(latest) {
					at = at.AddDate(0, 0, -1)
				}
			}
			latest = at.AddDate(0, 0, 1)
			return at.Format(time.RFC3339)
		}
		return text
	}
	from = convert(since)
	return from, convert(until)
}
