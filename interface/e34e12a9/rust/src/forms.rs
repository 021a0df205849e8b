//! The ways in which a program can use a type. Each macro takes what the release has declared, and expands to code that relies on it.

/// Stands for a value that the program has.
pub(crate) fn any<T>() -> T {
    unreachable!("nothing calls this program")
}

/// Stands for `tokio::spawn`, and for whatever else moves a value to another thread.
pub(crate) fn send<T: Send>(value: T) -> T {
    value
}

/// Reads and writes each public field. No coercion leads from one `PhantomData` to another, so the field has exactly this type.
macro_rules! sealed_struct {
    ($name:ty { $($field:tt: $of:ty),* $(,)? }) => {
        const _: () = {
            fn type_of<T>(_: &mut T) -> std::marker::PhantomData<T> {
                std::marker::PhantomData
            }
            fn fields(it: &mut $name) {
                $(let found = type_of(&mut it.$field); let _: std::marker::PhantomData<$of> = found;)*
            }
        };
    };
}

/// Also builds the struct by a literal.
macro_rules! open_struct {
    ($name:ty { $($field:tt: $of:ty),* $(,)? }) => {
        sealed_struct!($name { $($field: $of),* });
        const _: () = {
            type It = $name;
            fn literal() -> It {
                It { $($field: any::<$of>()),* }
            }
        };
    };
}

/// Builds each variant with all its fields.
macro_rules! sealed_enum {
    ($name:ty { $($variant:ident $(($($part:ty),*))? $({ $($field:ident: $of:ty),* })?),* $(,)? }) => {
        const _: () = {
            type It = $name;
            fn variants() {
                $(let _: It = It::$variant $(($(any::<$part>()),*))? $({ $($field: any::<$of>()),* })?;)*
            }
        };
    };
}

/// Also matches the enum without a wildcard.
macro_rules! open_enum {
    ($name:ty { $($variant:ident $(($($part:ty),*))? $({ $($field:ident: $of:ty),* })?),* $(,)? }) => {
        sealed_enum!($name { $($variant $(($($part),*))? $({ $($field: $of),* })?),* });
        const _: () = {
            type It = $name;
            fn exhaustive(it: It) {
                match it {
                    $(It::$variant $(($(ignored!($part)),*))? $({ $($field: _),* })? => {})*
                }
            }
        };
    };
}

/// The pattern `_`, once for each field of a tuple.
macro_rules! ignored {
    ($of:ty) => {
        _
    };
}

/// Passes the type where these traits are required.
macro_rules! implements {
    ($name:ty: $($traits:tt)*) => {
        const _: () = {
            fn requires<T: $($traits)*>() {}
            fn passes() {
                requires::<$name>()
            }
        };
    };
}

/// Uses an alias in place of the type that it stands for.
macro_rules! same {
    ($alias:ty, $of:ty) => {
        const _: fn(std::marker::PhantomData<$alias>) -> std::marker::PhantomData<$of> = |it| it;
    };
}
