// Package disks tests how the packages under store handle full disks, power failures and files
// owned by other users. The tests require root.
package disks
