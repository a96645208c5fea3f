// Package disks tests the packages below store with full disks, power failures and files of other users.
// The tests need root.
package disks
