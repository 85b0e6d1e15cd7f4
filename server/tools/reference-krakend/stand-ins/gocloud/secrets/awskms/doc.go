// Package awskms is empty: see package secrets.
package awskms
