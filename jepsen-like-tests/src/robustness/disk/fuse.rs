//! The FUSE interface of a simulated disk. Kernel caching is disabled, so that reads after a power loss return the contents of
//! the image.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    AccessFlags, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request,
    SecurityContext, SetAttr, WriteFlags,
};
use parking_lot::Mutex;

use super::image::{DiskError, DiskImage, InodeMetadata};

const NO_CACHE: Duration = Duration::ZERO;
/// The fsync latency of a typical disk. A write that is acknowledged before its fsync completes can be lost in this window.
const FSYNC_LATENCY: Duration = Duration::from_millis(12);

/// Delays the error reply to an fsync after a power cut, so that the waiting process is killed before it sees the error. The
/// kernel still needs a reply.
const NO_POWER_REPLY_DELAY: Duration = Duration::from_millis(500);

/// The fsyncs of the Raft log that a stalled disk has not begun. `None` while the disk works.
pub type StalledFsyncs = Arc<Mutex<Option<Vec<ReplyEmpty>>>>;

/// Serves the kernel's FUSE requests from a disk image.
#[derive(Debug)]
pub struct FuseAdapter {
    image: Arc<Mutex<DiskImage>>,
    stalled: StalledFsyncs,
}

impl FuseAdapter {
    pub fn new(image: Arc<Mutex<DiskImage>>, stalled: StalledFsyncs) -> Self {
        Self { image, stalled }
    }
}

fn to_errno(error: DiskError) -> Errno {
    match error {
        DiskError::NoSuchEntry => Errno::ENOENT,
        DiskError::Exists => Errno::EEXIST,
        DiskError::NotADirectory => Errno::ENOTDIR,
        DiskError::IsADirectory => Errno::EISDIR,
        DiskError::NotEmpty => Errno::ENOTEMPTY,
        DiskError::Full => Errno::ENOSPC,
        DiskError::NoPower => Errno::EIO,
    }
}

fn attributes(metadata: InodeMetadata) -> FileAttr {
    FileAttr {
        ino: INodeNo(metadata.number),
        size: metadata.size,
        blocks: metadata.size.div_ceil(512),
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: file_type(metadata),
        perm: u16::try_from(metadata.mode & 0o7777).unwrap_or(0o600),
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        flags: 0,
        blksize: 4096,
    }
}

fn file_type(metadata: InodeMetadata) -> FileType {
    if metadata.is_directory {
        FileType::Directory
    } else {
        FileType::RegularFile
    }
}

fn reply_entry(result: Result<InodeMetadata, DiskError>, reply: ReplyEntry) {
    match result {
        Ok(metadata) => reply.entry(&NO_CACHE, &attributes(metadata), Generation(0)),
        Err(error) => reply.error(to_errno(error)),
    }
}

fn reply_empty(result: Result<(), DiskError>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(to_errno(error)),
    }
}

impl Filesystem for FuseAdapter {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        reply_entry(self.image.lock().lookup(parent.0, name), reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.image.lock().metadata(ino.0) {
            Ok(metadata) => reply.attr(&NO_CACHE, &attributes(metadata)),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _fh: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let (size, mode) = (
            changes.size,
            changes.mode.map(|mode| u32::from(mode.bits())),
        );
        let mut image = self.image.lock();
        let sized = size.map_or(Ok(()), |size| image.set_size(ino.0, size));
        let result = sized.and_then(|()| mode.map_or(Ok(()), |mode| image.set_mode(ino.0, mode)));
        match result.and_then(|()| image.metadata(ino.0)) {
            Ok(metadata) => reply.attr(&NO_CACHE, &attributes(metadata)),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply_entry(
            self.image
                .lock()
                .create(parent.0, name, u32::from((mode - umask).bits()), true),
            reply,
        );
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.image.lock().remove(parent.0, name, false), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.image.lock().remove(parent.0, name, true), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if !flags.is_empty() {
            // Flags such as `RENAME_EXCHANGE` are unsupported, because the managers do not need them.
            return reply.error(Errno::EINVAL);
        }
        let result = self
            .image
            .lock()
            .rename((parent.0, name), (newparent.0, newname));
        reply_empty(result, reply);
    }

    fn open(
        &self,
        _: &Request,
        ino: INodeNo,
        _: OpenFlags,
        _kill_suid_gid: bool,
        reply: ReplyOpen,
    ) {
        match self.image.lock().metadata(ino.0) {
            Ok(_) => reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: OpenFlags,
        _kill_suid_gid: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        match self
            .image
            .lock()
            .create(parent.0, name, u32::from((mode - umask).bits()), false)
        {
            Ok(metadata) => reply.created(
                &NO_CACHE,
                &attributes(metadata),
                Generation(0),
                FileHandle(0),
                FopenFlags::FOPEN_DIRECT_IO,
            ),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _fh: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.image.lock().read(ino.0, offset, size) {
            Ok(data) => reply.data(data),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _fh: FileHandle,
        offset: u64,
        data: &[u8],
        _write_flags: WriteFlags,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.image.lock().write(ino.0, offset, data) {
            // The length fits, because the kernel never writes more than a few megabytes at once.
            Ok(()) => reply.written(u32::try_from(data.len()).unwrap_or(0)),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        if let Some(stalled) = self.stalled.lock().as_mut()
            && self.image.lock().is_log_file(ino.0)
        {
            return stalled.push(reply);
        }
        match self.image.lock().begin_sync(ino.0) {
            Ok(Some(sync)) => {
                let image = self.image.clone();
                // Use a separate thread, so that a slow fsync does not block other requests.
                std::thread::spawn(move || {
                    std::thread::sleep(FSYNC_LATENCY);
                    let result = image.lock().finish_sync(&sync);
                    if result.is_err() {
                        std::thread::sleep(NO_POWER_REPLY_DELAY);
                    }
                    reply_empty(result, reply);
                });
            }
            Ok(None) => reply.ok(),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn fsyncdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        _datasync: bool,
        reply: ReplyEmpty,
    ) {
        let result = self.image.lock().sync_directory(ino.0);
        if result.is_ok() {
            return reply.ok();
        }
        std::thread::spawn(move || {
            std::thread::sleep(NO_POWER_REPLY_DELAY);
            reply_empty(result, reply);
        });
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let entries = match self.image.lock().list(ino.0) {
            Ok(entries) => entries,
            Err(error) => return reply.error(to_errno(error)),
        };
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        for (index, (name, metadata)) in entries.into_iter().enumerate().skip(from) {
            if reply.add(
                INodeNo(metadata.number),
                index as u64 + 1,
                file_type(metadata),
                name,
            ) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        reply.statfs(1 << 18, 1 << 18, 1 << 18, 1 << 20, 1 << 20, 4096, 255, 4096);
    }

    fn access(&self, _: &Request, _: INodeNo, _: AccessFlags, reply: ReplyEmpty) {
        reply.ok();
    }
}
