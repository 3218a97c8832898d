//! Wraps leasehold's own formats as [`Codec`]s, so that they can be measured.
//!
//! A format can be measured alone, or followed by zstd ([`FormatVariant`]). It can also be measured
//! together with the conversion from and to a list of lease objects ([`LeaseList`]), which makes
//! its times comparable with those of Ignite's serializer.

use std::hint::black_box;
use std::rc::Rc;

use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use zstd::zstd_safe::get_frame_content_size;

use crate::codec::Codec;
use crate::gaps::check_measurable;

const ZSTD_LEVEL: i32 = 1;

/// A format, with or without zstd compression.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct FormatVariant {
    /// The format of the payload.
    pub format: Format,
    /// Whether the payload is compressed with zstd.
    pub zstd: bool,
}

impl FormatVariant {
    /// The variants that reports show by default.
    pub const COMPARED: [Self; 5] = [
        Self::plain(Format::Naive),
        Self {
            format: Format::Naive,
            zstd: true,
        },
        Self::plain(Format::Compact),
        Self {
            format: Format::Compact,
            zstd: true,
        },
        Self::plain(Format::Columnar),
    ];

    /// Each format, first without zstd and then with it.
    pub fn all() -> Vec<Self> {
        let both = |format| [false, true].map(|zstd| Self { format, zstd });
        Format::NAMED.into_iter().flat_map(both).collect()
    }

    /// A format without zstd.
    pub const fn plain(format: Format) -> Self {
        Self {
            format,
            zstd: false,
        }
    }

    /// Its name in reports, such as `columnar+zstd`.
    pub fn name(self) -> String {
        format!("{}{}", self.format, if self.zstd { "+zstd" } else { "" })
    }

    /// The codec of this variant. Use it only for `batch`, because the version of `compact` is
    /// chosen for that batch in advance.
    pub fn codec(self, batch: &LeaseBatch) -> Codec<'static> {
        let plain = plain_codec(self.format, batch);
        if self.zstd {
            with_zstd(self.name(), plain)
        } else {
            plain
        }
    }
}

/// The codecs of [`FormatVariant::COMPARED`]. Use them only for `batch`, because the version of
/// `compact` is chosen for that batch in advance.
pub fn compared_codecs(batch: &LeaseBatch) -> Vec<Codec<'static>> {
    FormatVariant::COMPARED
        .map(|variant| variant.codec(batch))
        .into()
}

/// The codecs of all variants, and those with each [`LeaseList`].
pub fn all_codecs(batch: &LeaseBatch) -> Vec<Codec<'_>> {
    let variants = FormatVariant::all().into_iter();
    let mut codecs: Vec<_> = variants.map(|variant| variant.codec(batch)).collect();
    for list in LeaseList::ALL {
        codecs.extend(list.codecs(&Format::COMPARED, batch));
    }
    codecs
}

fn plain_codec(format: Format, batch: &LeaseBatch) -> Codec<'static> {
    // Choosing the variant of `compact` and counting the gaps are not part of the measured time.
    let variant = format.variant_for(batch);
    let measurable = if format.is_compact() {
        check_measurable(batch)
    } else {
        Ok(())
    };
    Codec::new(
        format.name(),
        move |batch| {
            measurable?;
            Ok(codec::encode(variant, batch)?)
        },
        move |bytes| Ok(codec::decode_as(variant, bytes)?.batch),
    )
}

fn with_zstd(name: String, mut plain: Codec<'_>) -> Codec<'_> {
    Codec::new(
        name,
        move |batch| Ok(zstd::bulk::compress(&(plain.encode)(batch)?, ZSTD_LEVEL)?),
        move |bytes| {
            let Ok(Some(size)) = get_frame_content_size(bytes) else {
                return Err("the zstd frame does not state its size".into());
            };
            (plain.decode)(&zstd::bulk::decompress(bytes, size.try_into()?)?)
        },
    )
}

/// The kind of list that a measured encoder starts from and a decoder ends with. Ignite's
/// serializer in Java works on a list of lease objects, so a fair comparison must include the time
/// to convert such a list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeaseList {
    /// The elements are `LeaseRef`s, which borrow their names.
    Borrowed,
    /// The elements are `Lease`s, whose names are reference-counted.
    Owned,
}

impl LeaseList {
    /// Both kinds of lists.
    pub const ALL: [Self; 2] = [Self::Borrowed, Self::Owned];

    /// Its name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Borrowed => "borrowed",
            Self::Owned => "owned",
        }
    }

    /// The name of a format's codec with this list, such as `compact (borrowed)`.
    pub fn codec_name(self, format: Format) -> String {
        format!("{format} ({})", self.name())
    }

    /// A codec for each format. Its encoder first builds a batch from a list of the leases, and its
    /// decoder also builds and frees such a list.
    pub fn codecs<'a>(self, formats: &[Format], batch: &'a LeaseBatch) -> Vec<Codec<'a>> {
        // The codecs share one list, because it can take hundreds of megabytes.
        let build_batch: Rc<dyn Fn() -> _> = match self {
            Self::Borrowed => {
                let leases: Vec<_> = batch.leases().collect();
                Rc::new(move || LeaseBatch::from_leases(black_box(&leases)))
            }
            Self::Owned => {
                let leases: Vec<_> = batch.owned_leases().collect();
                Rc::new(move || LeaseBatch::from_leases(black_box(&leases)))
            }
        };
        let mut codecs = Vec::new();
        for &format in formats {
            let mut plain = plain_codec(format, batch);
            let build_batch = Rc::clone(&build_batch);
            codecs.push(Codec::new(
                self.codec_name(format),
                move |_| (plain.encode)(&build_batch()?),
                move |bytes| {
                    let batch = (plain.decode)(bytes)?;
                    match self {
                        Self::Borrowed => drop(black_box(batch.leases().collect::<Vec<_>>())),
                        Self::Owned => drop(black_box(batch.owned_leases().collect::<Vec<_>>())),
                    }
                    Ok(batch)
                },
            ));
        }
        codecs
    }
}
